"""A cluster with an access file: what clients, commands and HTTP callers may do with a key, with another, and without."""

import asyncio
import json
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftlock.client import AsyncClient, Client, Forbidden, Unauthenticated
from tests.e2e.conftest import Cluster
from tests.e2e.node import events
from tests.e2e.scrape import grows
from tests.e2e.test_audit import wait_for
from tests.e2e.test_tls import raftlock

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("access")]

RULES = """
[[allow]]
who = ["billing"]
may = ["lock"]
locks = ["billing/"]

[[allow]]
who = ["ops"]
may = ["lock", "force", "members"]
"""


class Guarded:
    """A cluster whose nodes read one access file, with keys that the command has made."""

    def __init__(self, folder: Path) -> None:
        self.cluster = Cluster(folder)
        self.file = folder / "access.toml"
        self.keys: dict[str, str] = {}
        self.lines: dict[str, str] = {}
        for name in ("billing", "ops"):
            made = json.loads(raftlock("access", "key", name, "--json").stdout)
            self.keys[name], self.lines[name] = made["key"], made["line"]
        self.write(*self.lines)
        for node_id in self.cluster.ids:
            self.cluster.environment[node_id] = {"RAFTLOCK_ACCESS": str(self.file)}

    def write(self, *names: str) -> None:
        """Write the file with the keys of these names."""
        fresh = self.file.with_suffix(".new")
        fresh.write_text("\n".join(["[keys]", *(self.lines[name] for name in names), RULES]))
        fresh.replace(self.file)

    def log(self, node_id: int) -> str:
        """Return what a node has logged."""
        return (self.cluster.folder / f"node-{node_id}.log").read_text()


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guarded]:
    """Three nodes with an access file."""
    made = Guarded(tmp_path_factory.mktemp("guarded"))
    try:
        made.cluster.start_all()
        asyncio.run(made.cluster.leader())
        yield made
        assert not any("Traceback" in made.log(node_id) for node_id in made.cluster.ids)
    finally:
        made.cluster.stop_all()


@pytest.mark.smoke
async def test_key_grants_access_only_to_its_own_locks(guarded: Guarded) -> None:
    """Through each node; the holder is shown by the name of its key, and only who may can end its lock."""
    for endpoint in guarded.cluster.endpoints:
        async with (
            AsyncClient([endpoint], access_key=guarded.keys["billing"]) as billing,
            AsyncClient([endpoint], access_key=guarded.keys["ops"]) as ops,
        ):
            lock = await billing.acquire("billing/1", ttl=10)
            info = await ops.get("billing/1")
            assert (info.principal, info.token) == ("billing", lock.token)
            with pytest.raises(Forbidden, match="to acquire this lock"):
                await billing.acquire("orders/1", ttl=10)
            with pytest.raises(Forbidden, match="to force-release this lock"):
                await billing.force_release("billing/1", lock.token, reason="mine", now=True)
            assert await ops.force_release("billing/1", lock.token, reason="test", now=True)


def test_without_a_key_nothing_is_locked(guarded: Guarded) -> None:
    """It is said at once, and not after the time for a request."""
    with (
        Client(guarded.cluster.endpoints) as client,
        pytest.raises(
            Forbidden,
            match="UNAUTHENTICATED: the access file does not allow this client to acquire",
        ),
    ):
        client.acquire("billing/1", ttl=10)


def test_an_unknown_key_is_named(guarded: Guarded) -> None:
    """A mistake of the caller's, not a cluster that is away."""
    series = 'raftlock_client_connections_refused_total{reason="access_key"}'
    endpoint, root = guarded.cluster.endpoint(1), guarded.cluster.http(1)
    with (
        grows(root, series),
        Client([endpoint], access_key="raftlock_wrong", request_timeout=1) as client,
        pytest.raises(Unauthenticated, match="API key is not in the access file"),
    ):
        client.get("billing/1")


def test_commands_send_the_access_key(guarded: Guarded, tmp_path: Path) -> None:
    """By a file or a variable; what tells of no lock needs none."""
    where = ("--endpoints", ",".join(guarded.cluster.endpoints))
    file = tmp_path / "key"
    file.write_text(guarded.keys["billing"] + "\n")
    by_file = raftlock("--access-key-file", str(file), "lock", *where, "billing/2", "--", "true")
    key = {"RAFTLOCK_ACCESS_KEY": guarded.keys["billing"]}
    wait_for(
        lambda: "released" in raftlock("history", "billing/2", *where, **key).stdout,
        "its history is not shown",
    )
    refused = raftlock("get", "orders/1", *where, **key)
    hidden = [raftlock(*c, *where, **key) for c in (("history", "orders/1"), ("audit", "tail"))]
    member = raftlock("members", "remove", "3", "--reason", "r", *where, **key)
    status = raftlock("status", *where)
    wrong = raftlock("get", "x", *where, "--timeout", "1s", RAFTLOCK_ACCESS_KEY="raftlock_x")
    missing = raftlock("--access-key-file", "/no/such", "get", "x", *where)

    assert by_file.returncode == 0, by_file.stderr
    assert (refused.returncode, "FORBIDDEN" in refused.stderr) == (1, True), refused.stderr
    # Not 69, which says that it may be better soon.
    assert [(r.returncode, "FORBIDDEN" in r.stderr) for r in hidden] == [(1, True)] * 2, hidden
    assert (member.returncode, "change the members" in member.stderr) == (1, True), member.stderr
    assert status.returncode == 0, status.stderr
    assert (wrong.returncode, "authentication failed" in wrong.stderr) == (1, True), wrong.stderr
    assert (missing.returncode, "/no/such: No such file" in missing.stderr) == (2, True)


def test_http_accepts_the_key_as_a_bearer_token(guarded: Guarded) -> None:
    """401 says that a key is missing or not known, 403 that it is for something else."""

    def get(name: str, key: str | None) -> tuple[int, str]:
        url = f"{guarded.cluster.http(2)}/api/v1/locks/{name}"
        headers = {} if key is None else {"Authorization": f"Bearer {key}"}
        try:
            with urllib.request.urlopen(
                urllib.request.Request(url, headers=headers), timeout=20
            ) as answer:
                return answer.status, ""
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.load(error)["detail"]

    billing = guarded.keys["billing"]

    with grows(guarded.cluster.http(2), 'raftlock_refusals_total{reason="forbidden"}'):
        assert [get("billing/9", billing)[0], get("orders/9", billing)[0]] == [404, 403]
    assert get("billing/9", None) == (
        401,
        "the access file does not allow this client to read this lock",
    )
    with grows(
        guarded.cluster.http(2), 'raftlock_client_connections_refused_total{reason="access_key"}'
    ):
        assert get("billing/9", "wrong") == (401, "the API key is not in the access file")


def test_http_hides_a_lock_from_a_client_that_may_not_read_it(guarded: Guarded) -> None:
    """Through each node, a release or renewal is answered as if nobody held the name, whichever token it guesses."""

    def post(node_id: int, operation: str, name: str, token: int) -> tuple[int, object]:
        request = urllib.request.Request(
            f"{guarded.cluster.http(node_id)}/api/v1/locks/{operation}",
            data=json.dumps({"resourceId": name, "lockToken": token}).encode(),
            headers={
                "Authorization": f"Bearer {guarded.keys['billing']}",
                "Content-Type": "application/json",
                "X-Request-Id": "the-same",
            },
        )
        try:
            with urllib.request.urlopen(request, timeout=20) as answer:
                return answer.status, json.load(answer)
        except urllib.error.HTTPError as error:
            with error:
                return error.code, json.load(error)

    with Client(guarded.cluster.endpoints, access_key=guarded.keys["ops"]) as ops:
        token = ops.acquire("orders/secret", ttl=50).token
        for node_id in guarded.cluster.ids:
            for operation, status in (("release", 200), ("renew", 409)):
                free = post(node_id, operation, "orders/free", 1)
                held = [post(node_id, operation, "orders/secret", guess) for guess in (1, token)]
                assert (free[0], held) == (status, [free, free])


@pytest.mark.slow
def test_removed_key_is_rejected(guarded: Guarded) -> None:
    """Without a restart, also on connections that are open: its locks are lost by their deadlines."""
    with Client(
        guarded.cluster.endpoints, access_key=guarded.keys["billing"], request_timeout=1
    ) as client:
        lock = client.acquire("billing/3", ttl=2)
        guarded.write("ops")
        wait_for(
            lambda: all(events(guarded.log(i), "access_read_again") for i in guarded.cluster.ids),
            "the file is not read again",
        )
        wait_for(lambda: not lock.held, "the lock is held on")
        with pytest.raises(Unauthenticated, match="API key is not in the access file"):
            client.get("billing/3")
