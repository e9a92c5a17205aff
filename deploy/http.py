"""HTTP at a node as curl would ask it, and what the tests expect of the answers.

It owns the calls and their failures. It must not know how the nodes are run.
"""

import json
import urllib.error
import urllib.request
from base64 import b64encode
from typing import Any

from deploy.cluster import wait_for
from deploy.engine import EngineError

HOUR_S = 3_600
TIMEOUT_S = 15


class WrongAnswer(Exception):
    """A step saw something else than it must."""


def expect(condition: bool, what: str) -> None:
    """Raise WrongAnswer unless a fact holds."""
    if not condition:
        raise WrongAnswer(what)


def ask_http(url: str, body: dict[str, Any] | None = None) -> tuple[int, str]:
    """GET, or POST a body of JSON. Return the status and the answer. Raise EngineError if nobody answers."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(url, data, {"content-type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=TIMEOUT_S) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as refusal:
        with refusal:
            return refusal.code, refusal.read().decode()
    except OSError as error:
        raise EngineError(f"{url} cannot be reached: {error}") from error


def acquire(url: str, name: str) -> int:
    """Acquire a lock for an hour, see it refused to the next one, and return its token."""
    wish = {"resourceId": name, "clientId": "deploy", "ttl": HOUR_S}
    code, answer = ask_http(f"{url}/api/v1/locks/acquire", wish)
    expect(code == 200, f"an acquire at {url}: {code} {answer}")
    refused, why = ask_http(f"{url}/api/v1/locks/acquire", wish)
    expect(refused == 409, f"a held lock at {url}: {refused} {why}")
    return int(json.loads(answer)["lockToken"])


def ask_etcd(url: str, path: str, body: dict[str, Any]) -> Any:
    """Call etcd's JSON API, and return the answer."""
    code, answer = ask_http(f"{url}/v3/{path}", body)
    expect(code == 200, f"{path} at {url}: {code} {answer}")
    return json.loads(answer)


def etcd_urls(url: str) -> list[str]:
    """Return the client URLs in a node's etcd member list."""
    members = ask_etcd(url, "cluster/member/list", {})["members"]
    return [one for member in members for one in member["clientURLs"]]


def put_key(url: str, key: str) -> int:
    """Write an etcd key, and return its revision."""
    return int(ask_etcd(url, "kv/put", _key(key))["header"]["revision"])


def key_revision(url: str, key: str) -> int:
    """Return the revision at which an etcd key was written, or 0 if it does not exist."""
    found = ask_etcd(url, "kv/range", _key(key)).get("kvs")
    return int(found[0]["mod_revision"]) if found else 0


def use_etcd(urls: list[str]) -> dict[str, int]:
    """Check that every node lists these URLs, and write a key through each. Return the keys' revisions."""
    for url in urls:
        wait_for(lambda u=url: etcd_urls(u) == urls, f"{url} lists the members {urls}")  # type: ignore[misc]
    return {url: put_key(url, url) for url in urls}


def expect_keys(url: str, revisions: dict[str, int]) -> None:
    """Raise WrongAnswer unless a node has these etcd keys at these revisions."""
    found = {key: key_revision(url, key) for key in revisions}
    expect(found == revisions, f"the etcd keys at {url} are {found}, not {revisions}")


def _key(key: str) -> dict[str, str]:
    return {"key": b64encode(key.encode()).decode()}


def is_ready(url: str) -> bool:
    """Return whether the node with this HTTP address serves requests."""
    try:
        return ask_http(f"{url}/readyz")[0] == 200
    except EngineError:
        return False
