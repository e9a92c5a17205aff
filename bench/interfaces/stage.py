"""The servers and data that rows need, each set up when a row first asks for it."""

import contextlib
import http.client
import json
import os
import ssl
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from itertools import batched
from pathlib import Path
from typing import Any, NamedTuple

import jwt
import trustme
import uvloop
from cryptography.hazmat.primitives.asymmetric import rsa

from bench.comparison import primitives
from bench.harness.cluster import ETCD_GATEWAYS, LocalCluster, local_cluster
from bench.harness.servers import Running
from bench.loads.claims import BATCH, EXCLUSIVE, connected
from bench.peers.etcd import Etcd
from bench.peers.warm_up import fresh_servers, leader_of
from bench.report.results import BenchError, expect
from raftlock.loadgen.load import find_leader
from raftlock.replica.access.principals import digest_of
from raftlock.server.config.access_file import new_key

LOGGED_NAMES = 20_000
"""The records of a filled audit log are spread over this many names."""
RARE, BUSY = "rare", "busy"
"""The names in a filled audit log that were held FEW times, and `Sizes.holds` times."""
FEW = primitives.FEW
AUDIT_DELAY_S = 1.5
"""A record can be read within a second of its command."""
CALLERS = 512
"""The number of principals that have a JWT."""

type Fixture[T] = Callable[[Stage], Iterator[T]]
"""A generator that sets something up, yields it once, and cleans up."""


class Sizes(NamedTuple):
    """The large sizes."""

    locks: int
    records: int
    holders: int
    holds: int


class Stage(contextlib.ExitStack):
    """Keeps what fixtures have set up, until it is closed."""

    def __init__(self, sizes: Sizes, *, gateways: bool = False) -> None:
        super().__init__()
        self.sizes = sizes
        self.settings = {ETCD_GATEWAYS: "on"} if gateways else {}
        self._ready: dict[tuple[Any, ...], Any] = {}

    def get[T](self, fixture: Callable[..., Iterator[T]], *arguments: object) -> T:
        """Return a fixture's value for these arguments, setting it up if need be."""
        if (key := (fixture, *arguments)) not in self._ready:
            manager = contextlib.contextmanager(fixture)(self, *arguments)
            self._ready[key] = self.enter_context(manager)
            self.callback(self._ready.pop, key)
        value: T = self._ready[key]
        return value


@dataclass(frozen=True)
class Target:
    """A raftlock cluster, and what a client needs to reach it."""

    cluster: LocalCluster
    ca_file: str | None = None
    access_key: str | None = None
    jwts: tuple[str, ...] = ()
    leader: str = field(init=False)
    """The client address of the node that led when the cluster was new."""

    def __post_init__(self) -> None:
        leader = uvloop.run(find_leader(self.cluster.endpoints, tls=self.tls))
        object.__setattr__(self, "leader", leader)

    @cached_property
    def tls(self) -> ssl.SSLContext | None:
        return ssl.create_default_context(cafile=self.ca_file) if self.ca_file else None

    @property
    def http_address(self) -> str:
        return self.cluster.http_address(self.leader)

    @property
    def etcd_address(self) -> str:
        return self.cluster.etcd_address(self.leader)

    @property
    def client_options(self) -> dict[str, Any]:
        return {"endpoints": self.leader, "tls": self.tls, "access_key": self.access_key}

    @property
    def environment(self) -> dict[str, str]:
        """Return the variables of a program that is to reach this cluster, and no other."""
        inherited = {k: v for k, v in os.environ.items() if not k.startswith("RAFTLOCK_")}
        ours = {"ENDPOINTS": self.leader, "TLS_CA": self.ca_file, "ACCESS_KEY": self.access_key}
        return inherited | {f"RAFTLOCK_{name}": value for name, value in ours.items() if value}


def unique(kind: str) -> str:
    """Return a name that no earlier measurement has used."""
    return f"{kind}-{os.urandom(4).hex()}"


def scratch(_stage: Stage) -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="raftlock-bench-") as folder:
        yield Path(folder)


def plain(stage: Stage) -> Iterator[Target]:
    with local_cluster(stage.settings) as cluster:
        yield Target(cluster)


def secure(stage: Stage, quotas: str = "") -> Iterator[Target]:
    """Run a cluster with TLS on every port, an API key for its clients, and these tables of quotas."""
    files = {
        name: stage.get(scratch) / name for name in ("TLS_CA", "TLS_CERT", "TLS_KEY", "ACCESS")
    }
    authority, key = trustme.CA(), new_key()
    node = authority.issue_cert("127.0.0.1", common_name="node")
    authority.cert_pem.write_to_path(files["TLS_CA"])
    node.cert_chain_pems[0].write_to_path(files["TLS_CERT"])
    node.private_key_pem.write_to_path(files["TLS_KEY"])
    rules = (
        f'[keys]\nbench = "sha256:{digest_of(key)}"\n[[allow]]\nwho = ["bench"]\nmay = ["lock"]\n'
    )
    files["ACCESS"].write_text(rules + quotas)
    settings = {f"RAFTLOCK_{name}": str(file) for name, file in files.items()}
    with local_cluster(stage.settings | settings) as cluster:
        yield Target(cluster, str(files["TLS_CA"]), key)


def with_jwts(stage: Stage) -> Iterator[Target]:
    """Run a cluster without TLS that requires a JWT, and sign one for each of CALLERS subjects."""
    key, folder = rsa.generate_private_key(65_537, 2_048), stage.get(scratch)
    public = jwt.algorithms.RSAAlgorithm.to_jwk(key.public_key(), as_dict=True)
    (folder / "jwks.json").write_text(json.dumps({"keys": [public]}))
    claims = {"iss": "https://login.test", "aud": "raftlock", "exp": int(time.time()) + 86_400}
    (access := folder / "jwt.toml").write_text(
        f'[[jwt]]\nissuer = "{claims["iss"]}"\naudience = "{claims["aud"]}"\njwks = "jwks.json"\n'
        '[[allow]]\nwho = ["jwt:*"]\nmay = ["lock"]\n'
    )
    jwts = tuple(jwt.encode(claims | {"sub": f"caller-{n}"}, key, "RS256") for n in range(CALLERS))
    with local_cluster(stage.settings | {"RAFTLOCK_ACCESS": str(access)}) as cluster:
        target = Target(cluster, jwts=jwts)
        # A node verifies a token once. A busy one would refuse some if all were new at the same time.
        for address in map(cluster.http_address, cluster.endpoints):
            with contextlib.closing(http.client.HTTPConnection(address)) as connection:
                for token in jwts:
                    headers = {"Authorization": f"Bearer {token}"}
                    connection.request("GET", "/api/v1/locks/free?stale=true", headers=headers)
                    (response := connection.getresponse()).read()
                    expect(response.status, 404, "the status of a read with a JWT")
        yield target


def crowded(stage: Stage) -> Iterator[Target]:
    """Fill the plain cluster with the holders of shared locks and semaphores."""
    target = stage.get(plain)
    uvloop.run(primitives.fill([target.leader], stage.sizes.holders))
    yield target


def held_prefix(count: int) -> str:
    return f"held-{count}/"


@dataclass(frozen=True, slots=True)
class Holding:
    """The fixture that acquires `count` locks under `held_prefix(count)` on the plain cluster."""

    count: int

    def __call__(self, stage: Stage) -> Iterator[Target]:
        async def fill() -> None:
            async with connected(target.leader) as connection:
                for numbers in batched(range(self.count), BATCH, strict=False):
                    await connection.acquire([[(f"{prefix}{n}", *EXCLUSIVE)] for n in numbers])

        target, prefix = stage.get(plain), held_prefix(self.count)
        uvloop.run(fill())
        yield target


def logged(stage: Stage) -> Iterator[Target]:
    """Fill the plain cluster's audit log with `Sizes.records` acquires and releases."""

    async def fill() -> None:
        async with connected(target.leader) as connection:
            for batch in batched(holds, BATCH, strict=False):
                await connection.release(await connection.acquire([[one] for one in batch]))

    target, sizes = stage.get(plain), stage.sizes
    holds = [(f"order:{n % LOGGED_NAMES}", *EXCLUSIVE) for n in range(sizes.records // 2)]
    for name, count, first in (RARE, FEW, 0), (BUSY, sizes.holds, 1):
        # Shared, because a batch may hold the name more than once.
        step = len(holds) // count
        holds[first : count * step : step] = [(name, *primitives.KINDS["shared"])] * count
    uvloop.run(fill())
    time.sleep(AUDIT_DELAY_S)
    yield target


def servers_of(_stage: Stage, system: Etcd) -> Iterator[Running]:
    """Run etcd, or raftlock in its place."""
    if problem := system.missing():
        raise BenchError(problem)
    with fresh_servers(system) as running:
        yield running


ETCD = Etcd()


def etcd(stage: Stage) -> Iterator[str]:
    """Run etcd, and yield its leader's address."""
    yield uvloop.run(leader_of(ETCD, stage.get(servers_of, ETCD)))
