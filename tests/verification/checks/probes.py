"""Instruments production code for the duration of a run, by wrapping functions and restoring them.

A probe observes arguments and results, and never changes behaviour.
"""

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any
from unittest.mock import patch

from msgspec import convert

from raftlock.client.core.acquire import Acquire
from raftlock.client.core.leases import Leases
from raftlock.client.core.session import Sessions
from raftlock.gateways.core.acquire import CallerAcquire
from raftlock.gateways.core.calls import FairCalls
from raftlock.gateways.core.link import LinkSession
from raftlock.locks import LockTable
from raftlock.locks.snapshot.reader import SnapshotLoader
from raftlock.raft import Role, replication, snapshots, transfer
from raftlock.raft.log import Log
from raftlock.raft.state import RaftState
from raftlock.replica.admission.admission import Admission
from raftlock.replica.admission.refusal_counts import RefusalCounts
from raftlock.replica.clients import frames as classify
from raftlock.replica.clients.connections import Clients
from raftlock.replica.disk.log_writer import LogWriter
from raftlock.replica.leader.bundles import Bundle
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.leader.proposer import Proposer
from raftlock.replica.leader.read_index import GroupRenewal, Renewal, items_of
from raftlock.replica.leader.renewals import Renewals
from raftlock.replica.leases.deadlines import Deadlines
from raftlock.replica.leases.renewal_groups import LockTimers, RenewalGroup
from raftlock.replica.members import slow_disk
from raftlock.replica.members.transfers import Transfers
from raftlock.replica.members.versions import MemberVersions
from raftlock.storage.wal import Wal
from raftlock.upgrade.forwarding import Aliases
from raftlock_wire.answers import LeaseAnswer, LeaseState
from raftlock_wire.codec import unpack
from raftlock_wire.messages import GrantState
from raftlock_wire.status import Status
from tests.verification.checks.promises import PromiseChecks
from tests.verification.checks.rounds import RoundChecks
from tests.verification.checks.table import all_grants
from tests.verification.sim.next_version import WITH_NEXT
from tests.verification.sim.world.world import World

if TYPE_CHECKING:
    from tests.verification.sim.world.cluster import SimCluster

type Note = Callable[..., None]


@contextmanager
def watching(cluster: SimCluster) -> Iterator[None]:
    """Report every apply in this cluster to the monitor, and count rare situations."""
    checks = cluster.monitor.table
    with ExitStack() as stack:

        def around(owner: Any, name: str, check: Callable[..., Any]) -> None:
            inner = getattr(owner, name)

            def probe(*args: Any, **kwargs: Any) -> Any:
                return check(inner, *args, **kwargs)

            stack.enter_context(patch.object(owner, name, probe))

        if cluster.mixed is not None:
            checks.mixed = cluster.mixed.applied
        around(LockTable, "apply", checks.apply)
        for commands in WITH_NEXT.values():
            checked = {kind: partial(checks.command, h) for kind, h in commands.handlers.items()}
            stack.enter_context(patch.object(commands, "handlers", checked))
        for owner, name, check in _promises(cluster.monitor.promises):
            around(owner, name, check)
        around(LockTable, "begin_snapshot", checks.begin_snapshot)
        rounds = RoundChecks()
        around(snapshots, "on_install", rounds.hears)
        around(replication, "on_append_entries", rounds.hears)
        around(replication, "confirmed_round", rounds.confirmed)

        def finish(inner: Callable[..., LockTable], loader: SnapshotLoader[LockTable]) -> LockTable:
            table = inner(loader)
            checks.loaded(table)
            return table

        around(SnapshotLoader, "finish", finish)

        def count(refusals: RefusalCounts, _: Any, status: int, __: str) -> None:
            checks.not_reported[refusals._node_id, status] += 1

        _before(stack, RefusalCounts, "count", count)

        def answered(renewals: Renewals, item: Any, answer: LeaseAnswer) -> None:
            checks.not_counted[item.token] += bool(item.rev) and answer.status == Status.OK
            cluster.monitor.promises.renewed(renewals.leases, item, answer)

        def all_answered(
            inner: Callable[..., None], renewals: Renewals, together: GroupRenewal, now_us: int
        ) -> None:
            inner(renewals, together, now_us)
            for item in together.items():
                answered(renewals, item, item.renewal.items[item.position])

        def bundle_answered(renewals: Renewals, bundle: Bundle, _now_us: int) -> None:
            answers = bundle.answers({grant.ttl_ms: 0 for grant in bundle.grants})
            leases = [lease for answer in answers for lease in answer.items]
            for item, lease in zip(items_of(bundle), leases, strict=True):
                answered(renewals, item, lease)

        def encoded(inner: Callable[..., bytes], renewal: Renewal, items: Any) -> bytes:
            data = inner(renewal, items)
            # Check the encoded bytes, which are what the client will read.
            renewal.items = [*convert(unpack(data)[0][3], list[LeaseState])]
            return data

        _before(stack, Renewals, "_item_done", answered)
        _before(stack, Renewals, "_answer_bundle", bundle_answered)
        around(Renewal, "encoded", encoded)
        around(Renewals, "_answer_together", all_answered)
        if cluster.mixed is not None:
            around(MemberVersions, "to_raise", cluster.mixed.proposed)
        for owner, name, note in _notes(cluster.world):
            _before(stack, owner, name, note)
        yield


def _promises(promises: PromiseChecks) -> list[tuple[Any, str, Callable[..., Any]]]:
    """Return the probes that feed `PromiseChecks`."""

    def answered(
        inner: Callable[..., Any], leadership: Leadership, table: LockTable, read: Any, now_us: int
    ) -> Any:
        answer = inner(leadership, table, read, now_us)
        promises.kept_alive(leadership.leases, table, read, answer)
        return answer

    def apply(inner: Callable[..., Any], table: LockTable, *entry: Any) -> Any:
        applied = inner(table, *entry)
        promises.applied(table, entry[3], applied)
        return applied

    return [
        (Leadership, "_answer", answered),
        (LockTable, "apply", apply),
    ]


def _before(stack: ExitStack, owner: Any, name: str, note: Note) -> None:
    inner = getattr(owner, name)
    static = isinstance(owner.__dict__.get(name), staticmethod)

    def probe(*args: Any, **kwargs: Any) -> Any:
        note(*args, **kwargs)
        return inner(*args, **kwargs)

    stack.enter_context(patch.object(owner, name, staticmethod(probe) if static else probe))


def _notes(world: World) -> list[tuple[Any, str, Note]]:
    """Return the probes that count rare situations, as (owner, attribute, callback)."""
    parts = _consensus, _storage, _leaders, _renewal_groups, _clients, _gateways
    return [note for part in parts for note in part(world)]


def _consensus(world: World) -> list[tuple[Any, str, Note]]:
    saw = world.saw

    def truncate(state: RaftState, from_index: int) -> None:
        saw("entries of a deposed leader are cut off")
        if any(placed.last >= from_index for placed in state.placed):
            saw("entries are cut off while the write that placed them is under way")
        if state.memberships and state.memberships[-1][0] >= from_index:
            saw("a membership change is undone")

    def become_follower(state: RaftState, term: int, *_: Any) -> None:
        if state.role is Role.LEADER:
            newer = term > state.current_term
            saw(
                "a leader steps down for a newer term"
                if newer
                else "a leader steps down because it hears no majority"
            )
            if state.log.last_index > state.commit_index:
                saw("a leader is deposed with uncommitted entries")
        if state.incoming is not None and term > state.current_term:
            saw("a snapshot's transfer outlives its leader")

    def append_entries(state: RaftState, _: int, message: Any, __: int) -> None:
        entries = message.entries
        if entries and state.log.term_at(entries[-1].index) == entries[-1].term:
            saw("entries arrive that were there already")

    def advance(state: RaftState, now_us: int) -> None:
        if state.transfer_to and now_us >= state.transfer_deadline_us:
            saw("a hand-over is given up")

    def installed(state: RaftState, meta: Any) -> None:
        saw("a follower installs a snapshot")
        ours = state.log.term_at(meta.index)
        if ours is not None and ours != meta.term:
            saw("a follower's diverging log is dropped for a snapshot")

    def compact(state: RaftState, _: Any) -> None:
        if state.memberships and state.memberships[-1][0] > state.commit_index:
            saw("a snapshot begins while a membership change is under way")

    def slice_(log: Log, first: int, *_: Any) -> None:
        if log._position(first) < 0:
            saw("a late member is sent entries that were compressed")

    return [
        (Log, "slice", slice_),
        (RaftState, "truncate", truncate),
        (RaftState, "become_follower", become_follower),
        (replication, "stale_append", lambda *_: saw("a message of an older leader arrives")),
        (replication, "on_append_entries", append_entries),
        (transfer, "advance", advance),
        (transfer, "on_timeout_now", lambda *_: saw("leadership is handed over")),
        (snapshots, "installed", installed),
        (snapshots, "restart", lambda *_: saw("a snapshot file goes while a peer reads it")),
        (snapshots, "compact", compact),
    ]


def _storage(world: World) -> list[tuple[Any, str, Note]]:
    def while_partial(situation: str) -> Note:
        def note(wal: Wal, _: Any) -> None:
            if wal._spare_size and not wal.spare_is_ready:
                world.saw(situation)

        return note

    grows = while_partial("the log grows while the next segment is partly preallocated")
    needed = while_partial("a segment is needed while it is partly preallocated")

    def feed(loader: SnapshotLoader[LockTable], _: bytes) -> None:
        if loader._ended:
            world.saw("an increment is loaded")

    return [(Wal, "append", grows), (Wal, "_next_segment", needed), (SnapshotLoader, "feed", feed)]


def _renewal_groups(world: World) -> list[tuple[Any, str, Note]]:
    def extend(_: LockTimers, group: RenewalGroup, __: int) -> None:
        if len(group.members) > 1:
            world.saw("a renewal group of several leases is renewed again")

    def shrink(_: LockTimers, group: RenewalGroup) -> None:
        if group.members:
            world.saw("a lease leaves a renewal group that goes on")

    return [
        (Deadlines, "renew_group", lambda *_: world.saw("a renew request is known by its bytes")),
        (LockTimers, "extend_group", extend),
        (LockTimers, "_shrink", shrink),
    ]


def _leaders(world: World) -> list[tuple[Any, str, Note]]:
    saw = world.saw

    def renew(leases: Deadlines, grant: Any, _: int) -> None:
        if grant.token not in leases.locks and grant.resource:
            saw("a new leader renews a lease that it has not armed yet")

    def renew_item(renewals: Renewals, _: Any, item: Any) -> None:
        if renewals.leases.in_flight(item.token):
            saw(f"a renewal waits for a command on its {'' if item.resource else 'key '}lease")

    def item_answered(_: Renewals, __: Any, answer: LeaseAnswer, ___: Any) -> None:
        if answer.status == Status.ENDING:
            saw("a renewal is answered ENDING")

    def renewed(_: Renewals, table: LockTable, item: Any, __: int) -> None:
        grant = table.lookup(item.resource, item.token)
        if item.rev and grant is not None and grant.token == item.token and grant.rev != item.rev:
            saw("a renewal is made again because its lease changed")

    def keep_alive(leadership: Leadership, _: Any, __: Any, session_id: int) -> None:
        if leadership.leases.in_flight(-session_id):
            saw("a keep-alive waits for an Expire of its session")

    def end(leadership: Leadership, appended: list[Any]) -> None:
        if any(group.origin is not None for batch in appended for group in batch.groups):
            saw("what was appended is answered UNKNOWN")
        if leadership.batcher:
            saw("what was not appended is answered NO_QUORUM")

    def leader_lost(clients: Clients) -> None:
        if any(origin.outstanding for origin in clients._forwarding.values()):
            saw("a follower loses the leader before an answer")

    def start_arming(_: Deadlines, table: LockTable) -> None:
        for grant in all_grants(table):
            if grant.state is GrantState.OFFERED:
                saw("an offer outlives its leader")
            elif table.grants.is_logged(grant):
                logged_before.add(grant.token)
        for lease in table.grants.key_leases.values():
            saw(
                f"a new leader inherits a {'logged' if table.grants.is_logged(lease) else 'short'} key lease"
            )

    logged_before: set[int] = set()

    def ended(_: Deadlines, tokens: list[int]) -> None:
        if not logged_before.isdisjoint(tokens):
            saw("a lease of the logged class ends after a change of leader")

    def drain(admission: Admission) -> None:
        if admission._leadership.serving and admission.inbox.held_back:
            saw("a new leader holds requests until it serves")

    def retry_preallocation(log_writer: LogWriter, _: int) -> None:
        if not log_writer.room:
            saw("a node is without room for the next segment")

    def transfer_begins(_: Transfers, __: int, why: str) -> None:
        if why == "preference":
            saw("a leader yields to a preferred node")

    def overloaded(_: int, reason: str = classify.QUEUE_FULL, *__: int) -> None:
        saw(
            "OVERLOADED for the disk"
            if reason == classify.DISK_FULL
            else "OVERLOADED for the queue"
        )

    return [
        (Deadlines, "renew", renew),
        (Deadlines, "start_arming", start_arming),
        (Deadlines, "ended", ended),
        (Renewals, "_renew", renew_item),
        (Renewals, "_renewed", renewed),
        (Renewals, "_answer_item", item_answered),
        (Leadership, "_keep_alive", keep_alive),
        (Leadership, "end", end),
        (Clients, "leader_lost", leader_lost),
        (Admission, "_drain", drain),
        (LogWriter, "retry_preallocation", retry_preallocation),
        (
            Proposer,
            "want_trial",
            lambda _: saw("an entry is proposed beside a write that is stuck"),
        ),
        (slow_disk, "start_transfer", lambda *_: saw("a leader hands over because of its disk")),
        (Transfers, "begin", transfer_begins),
        (classify, "overloaded", overloaded),
        (RefusalCounts, "reported", lambda *_: saw("a follower reports what it refused")),
    ]


def _gateways(world: World) -> list[tuple[Any, str, Note]]:
    saw = world.saw

    def place(_: LinkSession, acquire: CallerAcquire, __: int) -> None:
        if acquire.n:
            saw("a gateway's acquire moves to another slot")

    def refill(calls: FairCalls, _: int) -> None:
        if calls._queued:
            saw("a gateway's call waits for room in its window")

    return [
        (LinkSession, "place", place),
        (FairCalls, "refill", refill),
        (Aliases, "frames", lambda *_: saw("a link's requests are forwarded to a leader without links")),
    ]  # fmt: skip


def _clients(world: World) -> list[tuple[Any, str, Note]]:
    saw = world.saw

    def lose(_: Leases, __: Any, why: str, **___: Any) -> None:
        if why == "its deadline passed":
            saw("a client loses a lock at its own deadline")
        elif why == "it was taken away":
            saw("a client learns that its lock was taken away")

    def freeze(_: Leases, handle: Any) -> None:
        if not handle.frozen:
            saw("a handle is frozen until its deadline")

    return [
        (Leases, "lose", lose),
        (Leases, "freeze", freeze),
        (Sessions, "_resync", lambda *_: saw("a client misses an event and lists its session")),
        (
            Sessions, "over",
            lambda _, __, *, expired: None if expired else saw("a client counts its session as over before the server does"),
        ),
        (Acquire, "_release", lambda *_: saw("a lost grant of an ended session is found and released")),
    ]  # fmt: skip
