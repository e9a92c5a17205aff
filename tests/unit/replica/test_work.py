"""No request makes a turn longer because the table is larger, or because it names a wider grant.

Work is counted, never timed. The budgets are lowered so that the smaller table exhausts them too.
"""

from contextlib import ExitStack
from unittest.mock import patch

import pytest
from msgspec import Raw
from msgspec.msgpack import encode
from msgspec.structs import astuple

from raftlock.locks.listing import FROM_THE_START
from raftlock.locks.operations import OPERATIONS, Route
from raftlock.replica.clients.key_writes import weigh
from raftlock_wire import limits
from raftlock_wire import requests as r
from raftlock_wire.keys import Compare, CompareResult, CompareTarget, Delete, Put, Range, Txn
from raftlock_wire.messages import ListBy
from raftlock_wire.status import Status
from tests.unit.replica.work_kit import HOUR_MS, SHARED, Crowded, Node

SMALL, LARGE = 100, 2_000
BUDGETS = {
    "raftlock_wire.limits.STEPS_PER_ENTRY_MAX": 30,
    "raftlock_wire.limits.KEY_WORK_MAX": 80,
    "raftlock_wire.limits.WATCH_CHANGES_MAX": 20,
    "raftlock_wire.limits.QUEUES_COMPARED_MAX": 20,
    "raftlock_wire.limits.BACKUP_PAGE_MAX": 20,
    "raftlock.locks.listing.SCAN_STEPS_MAX": 20,
    "raftlock.locks.listing.PAGE_TOKENS": 4,
    "raftlock.locks.store.claimed.PAGE_TOKENS": 4,
    "raftlock.locks.store.wait_queue.BLOCK_MAX": 16,
    "raftlock.locks.store.index.LEAF_MAX": 16,
    "raftlock.locks.store.name_index.LIST_MERGE_MAX": 10,
    "raftlock.replica.watches.history.REPLAY_WORK_MAX": 5,
    "raftlock.replica.watches.keys.watcher.SLICE_EVENTS": 20,
    "raftlock.replica.watches.keys.watches.TURN_WORK_MAX": 10,
    "raftlock.replica.admission.top.SLICE_STEPS": 10,
    # The compression of a block of the log would fall into some request's turn.
    "raftlock.raft.log.BLOCK_SIZE": 1 << 30,
    # Sessions go on ending, as they do while a large one is swept.
    "raftlock.locks.commands.sweeps.SWEEP_STEPS_AT_ONCE": 0,
}
OWN_BUDGETS = {
    # A list is charged as a full page. A describe must make do with its rows.
    r.List: {"raftlock.locks.listing.PAGE_STEPS_MAX": 30},
    r.ListWithin: {"raftlock.locks.listing.PAGE_STEPS_MAX": 30},
    # These meet orphans, whose removal is charged to the entry. The other acquires meet none.
    r.Acquire: {"raftlock_wire.limits.STEPS_PER_COMMAND_MAX": 30},
}
QUEUES = ["release", "force", "expire", "cancel waits", "time out waits", "reuse waits", "stays"]
NAMES = ["full", "orphans/first", "orphans/last", "ending", "stays", "forced/0", "plain/0"]
ALL_KEYS = b"k/", b"k0"
ALL_EXIST = Compare(*ALL_KEYS, CompareTarget.VERSION, CompareResult.GREATER)
NODE = 9, "9" * 32


def lists(node):
    cursors = "", f"{node.grant('full').token}:full", FROM_THE_START + "1:0"
    asked = [(by, what) for by in ListBy if by.name.endswith("PREFIX") for what in ("o", "full")]
    asked += [(by, "ann") for by in ListBy if by.name.endswith("OWNER")]
    asked += [(by, "") for by in ListBy if by.name.endswith("PRINCIPAL")]
    return [
        *[(by, what, cursor, 5, False) for by, what in asked for cursor in cursors],
        (ListBy.SESSION, node.owner, "", 5, False),
    ]


def acquires(node):
    claims = [node.claim(node.session, ["full"], (1, node.count))]
    claims += [node.claim(node.session, ["stays"], wait_ms=HOUR_MS, holding=(node.lease("stays"),))]
    return [astuple(claim)[1:] for claim in claims]


def keyed_acquires(node):
    full, stays = r.Claim("full", 1, node.count), r.Claim("stays", 1, 1)
    refused = (b"f" * 16, (full,), "ann", HOUR_MS, 0, None)
    return [refused, (b"s" * 16, (stays,), "ann", HOUR_MS, HOUR_MS, None)] * 2


def plain_acquires(node):
    session, slot, _ = node.key("reuse waits")
    return [(session, slot, next(node.numbers), name, "bob", 0, 0, None) for name in NAMES]


def stale_tokens(*more):
    return lambda _: [(name, 1, *more) for name in NAMES]


def once(*fields):
    return lambda _: [fields]


# For each operation: the fields of its most expensive requests. They are sent in this order.
# fmt: off
REQUESTS = {
    r.Check: stale_tokens(),
    r.Get: lambda _: [(name, False) for name in NAMES],
    r.Describe: lambda node: [
        (name, cursor, 2, False) for name in NAMES
        for cursor in ("", str(node.grant("full").token), str(node.table.token),
                       str(max(grant.token for grant in node.table.holders("orphans/last"))))],
    r.Renew: lambda node: [(Raw(encode([(name, 1) for name in NAMES] + [node.lease("stays")])),)],
    r.Hello: once(1, 1, None, None, "again"),
    r.OpenLink: once(1, 1, None, None, "again", False),
    r.ReportRefusal: once("unauthenticated", "the API key is unknown"),
    r.ReportAccess: once("edge:7420", "0123456789ab", False),
    r.OpenSession: once(b"n" * 16, 300_000),
    r.Attach: lambda node: [(node.owner, node.table.session(node.owner).nonce)],
    r.KeepAlive: lambda node: [(node.owner,)],
    r.NodeStatus: once(),
    r.Top: lambda _: [((),), (("plain/",),)],
    r.NodeDetails: lambda _: [((),), (tuple(NAMES),)],
    r.Members: once(),
    r.GetSettings: once(),
    r.AuditRead: once(0, 0, None, None, None, None, None, None, None, 1_000),
    r.ReadBackup: once(""),
    r.ReadKeys: lambda _: [(Range(*ALL_KEYS), False), (Range(*ALL_KEYS, limit=2), False),
                           (Range(*ALL_KEYS, count_only=True), False), (Txn((ALL_EXIST,), ()), False)],
    r.ReadLease: once(1, True),
    r.ListLeases: once(),
    r.KeepLease: once(1),
    r.WatchKeys: lambda _: [(1, b"none", b"", 1, False), (2, *ALL_KEYS, 1, True)],
    r.FlushKeyWatch: once(1),
    r.AckKeyEvents: once(),
    r.CancelKeyWatch: once(1),
    r.WriteKeys: lambda _: [(Put(b"k/0", b"w", 1),), (Delete(*ALL_KEYS),), (Txn((ALL_EXIST,), ()),)],
    r.GrantLease: once(0, HOUR_MS),
    r.RevokeLease: once(1),
    r.CompactKeys: lambda node: [(node.table.keys.get(b"k/5").mod_revision,)],
    r.ChangeTtl: lambda node: [(*node.lease("stays"), HOUR_MS, node.grant("stays").rev)],
    r.ChangeMetadata: lambda node: [(*node.lease("full"), 1, {"k": "v"})],
    r.BeginRun: lambda node: [(*node.lease("stays"), HOUR_MS, 0)],
    r.FinishRun: lambda node: [(*node.lease("stays"), HOUR_MS, 0)],
    r.LoggedRenew: lambda node: [node.lease("stays"), ("orphans/first", 1)],
    r.AcquireClaims: acquires,
    r.AcquireKeyed: keyed_acquires,
    r.CancelKeyed: keyed_acquires,
    r.Acquire: plain_acquires,
    r.Release: lambda node: [*stale_tokens()(node), node.lease("full"), node.lease("release")],
    r.ForceRelease: lambda node: [(*node.lease("force"), "stuck", True)],
    r.ExpireLock: lambda node: [(*node.lease("expire"), node.grant("expire").rev)],
    r.Cancel: lambda node: [node.key("cancel waits")],
    r.WaitTimeout: lambda node: [node.key("time out waits")],
    r.EndDeadlock: lambda node: [((r.Edge(*node.key("cancel waits"), "stays", 0),),)],
    r.SweepSession: lambda node: [(node.unswept,), (node.ended,)],
    r.SweepResource: once("release"),
    r.Watch: lambda _: [(1, False, "full", None), (2, True, "plain/", None)],
    r.WatchAck: lambda _: [(1, True), (2, True), (1, False), (2, False)],
    r.List: lists,
    r.ListWithin: lambda node: [(*one, ("a", "o", "x")) for one in lists(node)],
    r.CloseSession: lambda node: [(node.owner,)],
    r.ExpireSession: lambda node: [(node.others[0], node.table.session(node.others[0]).rev)],
    r.IdentifyNode: once("n9:1"),
    r.PromoteMember: once(*NODE, "more"),
    r.RemoveMember: once(*NODE, "fewer"),
    r.TransferLeader: once(9, 1, "elsewhere"),
    r.AddMember: once(*NODE, "n9:1", "n9:2", "more"),
    r.ChangeSetting: once("slots_max", "4000", "fewer"),
    r.ShortenRecoveryWait: once(0, "stopped"),
    r.ReplaceShard: once(1, "a" * 32, "b" * 32, "lost"),
    r.ConfirmShard: once("checked"),
    r.Genesis: once(1, 60_000),
    r.ShardGenesis: once(1, 60_000, 0, 2),
    r.SetShards: once("set", ()),
    r.SetSettings: once({"slots_max": 4_096}),
    r.SetVersion: once(1),
    r.Refusals: once(1, 0, ()),
    r.RenewalCounts: once(()),
    r.MemberChange: once(r.AddMember.code, 9, 0, "", "", ""),
    r.Recover: once(0, 0),
}
# fmt: on
WHOLE = {
    r.ListLeases: "it passes at most KEY_LEASES_MAX, and is charged to the turn's budget for keys",
    r.ReadBackup: "the first page copies the references to at most KEYS_MAX keys",
    r.Recover: "it comes before the node has any client",
}
"""Those that go through a whole collection, and why they may."""


def lowered(budgets):
    stack = ExitStack()
    for name, value in budgets.items():
        stack.enter_context(patch(name, value))
    return stack


@pytest.fixture(scope="module")
def work():
    """By the size of the table and the operation: the work of each of its requests."""
    found = {}
    for count in SMALL, LARGE:
        with lowered(BUDGETS):
            node = Crowded(count, QUEUES)
            for kind, fields_of in REQUESTS.items():
                own = OPERATIONS[kind].route is Route.INTERNAL
                found[count, kind] = []
                for fields in fields_of(node):
                    request = kind(0, *fields) if own else node.new(kind, *fields)
                    with lowered(OWN_BUDGETS.get(kind, {})):
                        cost, answers = node.measure(
                            [request], own=own, waits=kind is not r.AuditRead
                        )
                    is_refused = Status.BAD_REQUEST in [answer[1] for answer in answers]
                    assert issubclass(kind, r.Hello) or not is_refused, answers
                    found[count, kind].append(cost)
    return found


@pytest.mark.parametrize(
    "kind", [k for k in OPERATIONS if k not in WHOLE], ids=lambda kind: kind.__name__
)
def test_a_turn_does_not_grow_with_the_table(work, kind):
    """A new operation fails here until REQUESTS has its most expensive use."""
    for number, (small, large) in enumerate(zip(work[SMALL, kind], work[LARGE, kind], strict=True)):
        # A pass over the items takes at least a line for each, and a copy of them eight bytes.
        half = (LARGE - SMALL) // 2
        assert large.lines < small.lines + half, number
        assert large.size < 1.1 * small.size + 8 * half, number


def test_acquires_that_search_for_orphans_in_vain_use_up_their_entry():
    with lowered(BUDGETS):
        node = Crowded(limits.STEPS_PER_COMMAND_MAX, [])
        frames = [[node.claim(node.session, ["orphans/last"]) for _ in range(n)] for n in (1, 20)]
        (one, _), (many, answers) = map(node.measure, frames)

    assert many.lines - one.lines < 19 * limits.STEPS_PER_COMMAND_MAX // 2
    assert {answer[1] for answer in answers} == {Status.OVERLOADED}


def test_a_frame_of_releases_serves_long_queues_over_several_entries(monkeypatch):
    monkeypatch.setattr(limits, "STEPS_PER_ENTRY_MAX", 50)
    node, names = Node(), [f"r{i}" for i in range(10)]
    writer, reader = node.sessions(2)
    held = node.do([node.claim(writer, [name]) for name in names])
    node.do([node.claim(reader, [name], SHARED, wait_ms=HOUR_MS) for name in names * 40])
    releases = [node.new(r.Release, name, one[4]) for name, one in zip(names, held, strict=True)]
    node.nodes.send_bytes(node.conn, encode(releases))
    served = []

    for _ in range(100):
        before = node.table.waiter_count
        node.nodes.step()
        served.append(before - node.table.waiter_count)

    assert (max(served), sum(served)) == (50, 400)


WIDE = 96
"""Grants or waiters, each of as many names as an acquire may have."""
ON_GRANTS = {
    r.Release: lambda grant: (),
    r.ForceRelease: lambda grant: ("stuck", True),
    r.ChangeTtl: lambda grant: (HOUR_MS, grant.rev),
    r.ChangeMetadata: lambda grant: (1, {"k": "v"}),
    r.ExpireLock: lambda grant: (grant.rev,),
    r.LoggedRenew: lambda grant: (),
}
ON_WAITERS = {
    r.Cancel: lambda asked: (asked.n,),
    r.WaitTimeout: lambda asked: (asked.n,),
    r.Acquire: lambda asked: (asked.n + 1, "other", "ann", 0, 0, None),
    r.AcquireClaims: lambda asked: (asked.n + 1, asked.claims[:1], "ann", 0, 0, None, ()),
}


def wide_requests(node, kind):
    """Return a small request for each of many wide grants, or of as many wide waiters."""
    (session,) = node.sessions(1)
    names = [f"{number}" for number in range(limits.CLAIMS_MAX)]
    if kind in ON_WAITERS:
        node.do([node.claim(session, names)])
    asked = [
        node.claim(session, names, SHARED, ttl_ms=HOUR_MS, wait_ms=HOUR_MS) for _ in range(WIDE)
    ]
    for one in asked:
        node.do([one])
    if kind in ON_WAITERS:
        return [node.new(kind, session, one.slot, *ON_WAITERS[kind](one)) for one in asked]
    return [node.new(kind, "0", g.token, *ON_GRANTS[kind](g)) for g in node.table.holders("0")]


@pytest.mark.parametrize(
    "kind",
    [
        k
        for k, op in OPERATIONS.items()
        if op.handler
        and {"token", "slot"} & set(k.__struct_fields__)
        # Runs are refused on these shared grants, before any work for their names.
        and not issubclass(k, r.Genesis | r.BeginRun | r.FinishRun)
    ],
    ids=lambda kind: kind.__name__,
)
def test_commands_on_wide_grants_and_waiters_are_spread_over_turns(kind):
    """A turn for all of them is about as long as one for the sixteen that fill an entry."""
    own, work = OPERATIONS[kind].route is Route.INTERNAL, []
    node = Node()
    requests = wide_requests(node, kind)
    for some in requests[:16], requests[16:]:
        work.append(node.measure(some, own=own)[0].lines)

    assert work[1] < 1.5 * work[0]


def test_a_transaction_weighs_its_empty_transactions_too():
    assert weigh(Txn((), (Txn((), (Txn((), ()),) * 39),) * 10)) == (101, False)
