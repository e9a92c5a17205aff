"""One cluster with an access file for the web page's tests, and a way to ask it as the page's script does."""

import asyncio
import json
import re
from contextlib import closing
from html import unescape
from http.client import HTTPConnection
from urllib.parse import urlencode

import pytest

from raftlock.client import AsyncClient, Client
from raftlock.replica.access.principals import digest_of
from tests.e2e.conftest import Cluster
from tests.issuer import AUDIENCE, ISSUER, Signer, jwks

RULES = f"""
[[allow]]
who = ["billing"]
may = ["lock"]
locks = ["billing/"]

[[allow]]
who = ["ops", "jwt:default:ann"]
may = ["lock", "force"]

[[jwt]]
issuer = "{ISSUER}"
audience = "{AUDIENCE}"
jwks = "jwks.json"
"""
KEYS = {name: f"raftlock_{name}_{'k' * 32}" for name in ("billing", "ops")}


class Site(Cluster):
    """Three nodes that know the keys of `billing` and `ops`."""

    def __init__(self, folder):
        super().__init__(folder)
        self.signer = Signer()
        (folder / "jwks.json").write_text(jwks(self.signer))
        keys = [f'{name} = "sha256:{digest_of(key)}"' for name, key in KEYS.items()]
        (folder / "access.toml").write_text("\n".join(["[keys]", *keys, RULES]))
        for node_id in self.ids:
            self.environment[node_id] = {"RAFTLOCK_ACCESS": str(folder / "access.toml")}
        self.leader_id = self.follower = 0

    def client(self, who="ops"):
        return Client(self.endpoints, access_key=KEYS[who])

    def async_client(self, who="ops"):
        return AsyncClient(self.endpoints, access_key=KEYS[who])

    def logs(self):
        return "".join((self.folder / f"node-{i}.log").read_text() for i in self.ids)

    def ask(self, path, *, who="ops", body=None, headers=None):
        """Return the status, headers and text of a follower's answer. A header set to None is left out."""
        sent = {
            "X-Raftlock-Page": "1",
            "Authorization": who and f"Bearer {KEYS.get(who, who)}",
            "Content-Type": body and "application/json",
            **(headers or {}),
        }
        with closing(HTTPConnection(self.http(self.follower).removeprefix("http://"))) as http:
            present = {name: value for name, value in sent.items() if value}
            http.request("POST" if body else "GET", path, body and json.dumps(body), present)
            answer = http.getresponse()
            return answer.status, answer.headers, answer.read().decode()

    def view(self, who="ops", **query):
        """Return the HTML of a view."""
        return self.ask(f"/web/view?{urlencode(query)}", who=who)[2]


def text_of(html):
    """Return what a reader sees of some HTML, with single spaces."""
    inline = re.sub(r"</?(bdi|q|a)\b[^>]*>", "", html)
    return " ".join(unescape(re.sub(r"<[^>]*>", " ", inline)).split())


@pytest.fixture(scope="package")
def site(tmp_path_factory):
    running = Site(tmp_path_factory.mktemp("web"))
    try:
        running.start_all()
        running.leader_id = asyncio.run(running.leader())
        running.follower = running.leader_id % 3 + 1
        yield running
        assert "Traceback" not in running.logs()
        assert not [key for key in KEYS.values() if key in running.logs()]
    finally:
        running.stop_all()
