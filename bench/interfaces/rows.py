"""Every row of `bench interfaces`. The rows of a group share their clusters."""

from collections.abc import Callable, Sequence
from functools import partial

from bench.comparison.primitives import KINDS, crowded_name, few_name
from bench.etcd.systems import Gateways, Reference
from bench.interfaces import go, javascript, loops, processes, wrk
from bench.interfaces.calls import ALL, GATEWAY, JAVASCRIPT, OWN, Call, through
from bench.interfaces.runner import Row, Side
from bench.interfaces.stage import (
    BUSY,
    CALLERS,
    FEW,
    RARE,
    Fixture,
    Holding,
    Sizes,
    Target,
    crowded,
    held_prefix,
    logged,
    plain,
    secure,
)
from raftlock_wire.limits import CLAIMS_MAX

RATE = "per_second"
CALL_SHARE, LOOP_SHARE = 0.1, 0.4
"""Rows without a target take shorter samples."""
WRK_SHARE = 2.0
"""wrk's time includes opening its connections, so its samples are longer."""
ONE_RUN = 0.0
"""The share of a row whose sample is one run of a command, however long that takes."""
WITH_GATEWAYS = ("calls", "reads", "tls")
"""The groups whose clusters also serve etcd's API."""
LOCK = Call("lock", (["one"], {}))
TERMS = {"shared": {"shared": True}, "semaphore": {"limit": KINDS["semaphore"][1]}}


def groups(sizes: Sizes) -> dict[str, list[Row]]:
    """Return the rows, those with targets first."""
    return {
        # Each of these rows gets new clusters, without the locks and keys that the others leave.
        **{row.name: [row] for row in _http()},
        "clients": _clients(),
        "table": _table(sizes),
        "audit": _audit(sizes),
        "calls": _locks(),
        "reads": _reads(sizes),
        "crowds": _crowds(sizes),
        "loops": _loops(),
        "go": [
            Row(f"mutex-{count}", f"etcd's Go client, {clients} by Mutex", RATE,
                {"raftlock": go.mutexes(Gateways, count), "etcd": go.mutexes(Reference, count)},
                target=target, share=share)
            for count, clients, target, share in (
                (1, "one client", None, LOOP_SHARE), (64, "64 clients", 1.3, 1.0)
            )
        ],
        "tls": _tls(),
    }  # fmt: skip


def _loop(name: str, title: str, sides: dict[str, Side]) -> Row:
    return Row(name, title, RATE, sides, share=LOOP_SHARE)


def _call(
    name: str,
    title: str,
    call: Call,
    interfaces: Sequence[str],
    cluster: Fixture[Target] = plain,
    keys: int = 0,
) -> Row:
    sides = {interface: through(interface, call, cluster, keys=keys) for interface in interfaces}
    return Row(name, title, "ms", sides, compared=False, share=CALL_SHARE)


def _http() -> list[Row]:
    row, put = partial(Row, share=WRK_SHARE), "etcd's JSON put"
    few, many = wrk.acquires(64), wrk.acquires(CALLERS)
    return [
        row("http", "HTTP acquires with JWTs, 64 connections", RATE,
            {"raftlock": few, put: wrk.etcd_puts(64)}, target=1.5),
        row("http-512", "HTTP acquires with JWTs, 512 connections", RATE,
            {"raftlock": many, put: wrk.etcd_puts(CALLERS)}, target=2),
        row("http-keyed", "With an `Idempotency-Key`, 64 connections", RATE,
            {"keyed": wrk.acquires(64, keyed=True), "unkeyed": few}, target=0.8),
        row("http-keyed-512", "With an `Idempotency-Key`, 512 connections", RATE,
            {"keyed": wrk.acquires(CALLERS, keyed=True), "unkeyed": many}, target=0.8),
        row("http-cpu", "The leader's CPU time for an HTTP acquire, 512 connections", "leader_us",
            {"HTTP": many, "pipelined": wrk.pipelined_acquires}, target=1.5),
        row("follower", "HTTP acquires on a follower's port, 512 connections", RATE,
            {"follower": wrk.acquires(CALLERS, follower=True), "leader": many}),
    ]  # fmt: skip


def _clients() -> list[Row]:
    return [
        Row("handover", "Handovers of one lock, 64 clients", RATE,
            {"AsyncClient": loops.contenders(64), "etcd's lock service": loops.etcd_contenders(64)},
            target=1.7),
        Row("single", "One request at a time", RATE,
            {"raftlock": loops.single_requests, "etcd": loops.etcd_single_requests}, target=1.3),
        Row("tasks", "`AsyncClient`, 200 tasks", RATE,
            {"AsyncClient": loops.tasks(200), "aetcd's lock": loops.aetcd_tasks(200)}, target=10),
        Row("threads", "`Client`, 16 threads", RATE,
            {"Client": loops.threads(16), "`AsyncClient`, 16 tasks": loops.tasks(16),
             "etcd by grpcio": loops.etcd_threads(16)}, target=0.8),
        Row("command", "`raftlock lock x -- true`", "ms",
            {"raftlock": processes.lock_command, '`python -c "import asyncio"`': processes.bare_python,
             "etcdctl": processes.etcdctl_lock}, target=1.6),
    ]  # fmt: skip


def _table(sizes: Sizes) -> list[Row]:
    listing, tenth = processes.list_command(sizes.locks), sizes.locks // 10
    return [
        Row("list", f"`list --json`, {sizes.locks:,} locks", "cpu_s",
            {"raftlock": listing}, compared=False, target=4, share=ONE_RUN),
        Row("list-memory", "Peak RSS of that `list --json`", "peak_mb",
            {"raftlock": listing, f"that of {tenth:,} locks": processes.list_command(tenth)}, target=1.2,
            share=ONE_RUN),
    ]  # fmt: skip


def _audit(sizes: Sizes) -> list[Row]:
    records = f"{sizes.records:,} records"
    # The JavaScript client does not read the audit log.
    readers = [interface for interface in OWN if interface != JAVASCRIPT]
    return [
        *(
            Row(f"{kind}-{source}", f"{title}, {records} from {where}", "s",
                {"raftlock": processes.audit_command(kind, from_disk=source == "disk")},
                compared=False, target=target, share=ONE_RUN)
            for source, where, target in (("disk", "disk", 3), ("nodes", "the nodes", 10))
            for kind, title in (("report", "`audit report`"), ("csv", "CSV export"))
        ),
        *(
            _call(f"history-{size}", f"History of {holds:,} holds in {records}",
                  Call("history", (name,), holds), readers, logged)
            for size, name, holds in (("small", RARE, FEW), ("large", BUSY, sizes.holds))
        ),
    ]  # fmt: skip


def _locks() -> list[Row]:
    rows = [_call("lock", "Lock and release", LOCK, ALL)]
    for size, count in ("small", 2), ("large", CLAIMS_MAX):
        names = [f"several/{number}" for number in range(count)]
        rows += [
            _call(f"names-{size}", f"Lock {count} names at once", Call("lock", (names, {})), ALL),
            _call(f"changes-{size}", f"Watch {count} names being locked and released",
                  Call("watch", ("several/", names), count), ALL),
        ]  # fmt: skip
    election = Call("elect", ("election", value := "http://10.0.0.5:8080"), value)
    return [*rows, _call("election", "Campaign, read the leader and resign", election, ALL)]


def _reads(sizes: Sizes) -> list[Row]:
    return [
        _call(f"{name}-{size}", title.format(f"{count:,}"),
              Call(method, (held_prefix(count), *more), count), ALL, Holding(count), keys=count)
        for name, title, method, more in (
            ("locks", "List {} locks", "locks", ()),
            ("watch", "Start a watch of {} locks", "watch", ([],)),
        )
        for size, count in (("small", FEW), ("large", sizes.holders))
    ]  # fmt: skip


def _crowds(sizes: Sizes) -> list[Row]:
    crowds = ("small", FEW, few_name), ("large", sizes.holders, crowded_name)
    return [
        *(
            _call(f"{kind}-{size}", f"{title} beside {count:,} holders",
                  Call("lock", ([name_of(kind)], TERMS[kind])), OWN, crowded)
            for kind, title in (("shared", "Shared lock"), ("semaphore", "Semaphore"))
            for size, count, name_of in crowds
        ),
        *(
            _call(f"holders-{size}", f"Read all {count:,} holders",
                  Call("holders", (name_of("shared"),), count), OWN, crowded)
            for size, count, name_of in crowds
        ),
    ]  # fmt: skip


def _loops() -> list[Row]:
    return [
        _loop("javascript-tasks", "JavaScript, 200 concurrent `withLock`",
              {"JavaScript": javascript.loop(200), "`AsyncClient`": loops.tasks(200)}),
        _loop("javascript-handover", "JavaScript, handovers among 64 clients",
              {"JavaScript": javascript.loop(64, contended=True),
               "etcd's lock service": loops.etcd_contenders(64)}),
        _loop("candidates", "Terms of an election, 64 candidates",
              {"AsyncClient": loops.contenders(64, election=True),
               "etcd's election service": loops.etcd_contenders(64, election=True)}),
    ]  # fmt: skip


def _tls() -> list[Row]:
    loads: dict[str, tuple[str, Callable[[int, Fixture[Target]], Side], int, float]] = {
        # wrk's time includes its handshakes, so it gets longer.
        "http": ("HTTP acquires, 64 connections", wrk.acquires, 64, 3.0),
        "tasks": ("`AsyncClient`, 200 tasks", loops.tasks, 200, LOOP_SHARE),
        "threads": ("`Client`, 16 threads", loops.threads, 16, LOOP_SHARE),
        "javascript": ("JavaScript, 200 concurrent `withLock`", javascript.loop, 200, LOOP_SHARE),
    }
    names = "client", "async", "javascript", "http", "command", "etcd"
    return [
        *(
            Row(f"tls-one-{name}", f"TLS and an API key: {way}, one lock at a time", "ms",
                {"TLS": through(way, LOCK, secure), "no TLS": through(way, LOCK, plain)},
                share=CALL_SHARE)
            for name, way in zip(names, (*OWN, GATEWAY), strict=True)
        ),
        *(
            Row(f"tls-{name}", f"TLS and an API key: {title}", RATE,
                {"TLS": load(count, secure), "no TLS": load(count, plain)}, share=share)
            for name, (title, load, count, share) in loads.items()
        ),
    ]  # fmt: skip
