"""Raft worlds: a few members under reordering, loss, duplication, crashes, elections and slow disks.

The network is a set of messages, any of which may be delivered next, or never. A crash loses the
writes that are not durable yet, and the member restarts immediately.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import permutations
from typing import Any

from raftlock.raft import AppendEntries, AppendEntriesResult, Message, RequestVoteResult, Role
from raftlock_wire.entry import Entry, EntryKind, HardState
from raftlock_wire.ids import Index, NodeId, Term
from raftlock_wire.membership import Member, Membership, decode_membership, membership
from tests.verification.checks.invariants import Violation
from tests.verification.explore.parts import Input, Parts
from tests.verification.explore.raft_node import RaftFacts, RaftNode, picture_of_message
from tests.verification.explore.search import Choice, State
from tests.verification.explore.words import message_in_words

type Sent = tuple[int, int, Message]


@dataclass(frozen=True, slots=True, kw_only=True)
class RaftBounds:
    """Limits on the events that would otherwise make the state space infinite."""

    timeouts: int = 2
    proposals: int = 0
    crashes: int = 0
    duplicates: int = 0
    heartbeats: int = 0
    changes: int = 0
    slow_disks: bool = False
    """Whether a write becomes durable as a separate event, rather than immediately."""

    def words(self) -> str:
        """Return the bounds as text."""
        parts = [
            f"{count} {what}"
            for what, count in (
                ("election timeouts", self.timeouts),
                ("proposals", self.proposals),
                ("crashes", self.crashes),
                ("duplicates", self.duplicates),
                ("heartbeats", self.heartbeats),
                ("membership changes", self.changes),
            )
            if count
        ]
        return ", ".join([*parts, "slow disks" if self.slow_disks else "instant disks"])


BUDGETS = ("timeout", "propose", "crash", "again", "heartbeat", "members")
"""The kind of choice that spends each of a state's budgets, in order."""


class RaftWorld:
    """Members with given logs and terms, and every event that can follow.

    A state is (members, network, budgets, leaders, committed). The last two are history variables:
    the leader of each term, and every entry ever committed.
    """

    def __init__(
        self,
        name: str,
        *,
        nodes: Sequence[tuple[HardState, tuple[Entry, ...]]],
        first: Membership,
        bounds: RaftBounds,
        changes: Sequence[Membership] = (),
        symmetric: bool = True,
        campaigners: Sequence[int] | None = None,
        led: bool = False,
    ) -> None:
        """Create a world.

        With `symmetric`, members are distinguished only by their state, not by their ids.
        `campaigners` lists the members whose election timers can fire. With `led`, member 2 has
        just elected member 1, whose first messages are in flight.
        """
        self.name = name
        self.bounds = f"{len(nodes)} members, {bounds.words()}"
        self._nodes = nodes
        self._first = first
        self._bounds = bounds
        self._changes = [change.encode() for change in changes]
        self._led = led
        self._campaigners = list(range(len(nodes)) if campaigners is None else campaigners)
        self._parts: Parts[RaftFacts] = Parts(RaftNode)
        self._messages: list[Sent] = []
        self._message_numbers: dict[Sent, int] = {}
        ids = range(1, len(nodes) + 1)
        self._renamings = list(permutations(ids)) if symmetric else [tuple(ids)]
        self._orders: dict[tuple[int, ...], list[int]] = {}
        self._shapes: dict[str, int] = {}
        self._part_shapes: dict[int, tuple[int, ...]] = {}
        self._message_shapes: dict[int, tuple[tuple[int, int, int], ...]] = {}

    # States

    def start(self) -> State:
        """Return the members as given, and an empty network."""
        bounds = self._bounds
        nodes = tuple(
            self._parts.built(self._built_of(position, *self._nodes[position]))
            for position in range(len(self._nodes))
        )
        budgets = (
            bounds.timeouts,
            bounds.proposals,
            bounds.crashes,
            bounds.duplicates,
            bounds.heartbeats,
            bounds.changes,
        )
        state: State = (nodes, (), budgets, (), ())
        return self._elect_first(state) if self._led else state

    def _elect_first(self, state: State) -> State:
        """Have member 2 elect member 1, without spending any budget.

        The election's other messages are lost.
        """
        budgets = state[2]
        state = (*self.take(state, ("timeout", 0))[:2], budgets, (), ())
        while not self._parts.facts(state[0][0]).serves:
            number = next(m for m in state[1] if {*self._messages[m][:2]} == {1, 2})
            state = self.take(state, ("message", number))
        first = tuple(m for m in state[1] if isinstance(self._messages[m][2], AppendEntries))
        return (state[0], first, budgets, *state[3:])

    def _built_of(self, position: int, hard_state: HardState, entries: tuple[Entry, ...]) -> Input:
        slow = self._bounds.slow_disks
        return (NodeId(position + 1), hard_state, entries, self._first, slow)

    def choices(self, state: State) -> list[Choice]:
        """Return the possible next events: a delivery, or an event on one member."""
        nodes, network, budgets, _, _ = state
        timeouts, proposals, crashes, duplicates, heartbeats, changes = budgets
        found: list[Choice] = []
        for message in network:
            found.append(("message", message))
            if duplicates:
                found.append(("again", message))
        for position, part in enumerate(nodes):
            facts = self._parts.facts(part)
            if facts.has_pending_write:
                found.append(("written", position))
            if facts.hears_leader and timeouts:
                found.append(("silence", position))
            if timeouts and position in self._campaigners and facts.may_campaign:
                found.append(("timeout", position))
            if facts.serves:
                if proposals:
                    found.append(("propose", position))
                if heartbeats:
                    found.append(("heartbeat", position))
                if changes:
                    found += [
                        ("members", position, number)
                        for number, change in enumerate(self._changes)
                        if len(decode_membership(change).voters ^ facts.voters) == 1
                    ]
            if crashes:
                found.append(("crash", position))
        return found

    def take(self, state: State, choice: Choice) -> State:
        """Return the state after a choice."""
        nodes, network, budgets, leaders, committed = state
        kind = choice[0]
        if kind in BUDGETS:
            spent = BUDGETS.index(kind)
            budgets = (*budgets[:spent], budgets[spent] - 1, *budgets[spent + 1 :])
        if kind == "crash":
            position = choice[1]
            part = self._parts.built(
                self._built_of(position, *self._parts.facts(nodes[position]).disk)
            )
            out: tuple[Any, ...] = ()
        else:
            position, given = self._given(choice, budgets)
            part, out, _ = self._parts.step(nodes[position], given)
            if kind == "message":
                network = tuple(m for m in network if m != choice[1])
        nodes = (*nodes[:position], part, *nodes[position + 1 :])
        sent = {self._number_of((position + 1, to, message)) for to, message in out}
        network = self._without_obsolete({*network, *sent}, nodes)
        leaders, committed = self._remember(position, part, nodes, leaders, committed)
        return (nodes, network, budgets, leaders, committed)

    def _given(self, choice: Choice, budgets: tuple[int, ...]) -> tuple[int, Input]:
        """Return the member that a choice affects, and its input."""
        match choice:
            case ("message" | "again", number):
                sender, to, message = self._messages[number]
                return to - 1, ("message", sender, message)
            case ("propose", position):
                # Proposals are distinct, so that a wrong entry is detectable.
                return position, ("propose", b"p%d" % budgets[1])
            case ("members", position, number):
                return position, ("members", self._changes[number])
            case (kind, position):
                return position, (kind,)
        raise ValueError(f"{choice!r} is not a choice")

    def _number_of(self, sent: Sent) -> int:
        number = self._message_numbers.get(sent)
        if number is None:
            number = self._message_numbers[sent] = len(self._messages)
            self._messages.append(sent)
        return number

    def _without_obsolete(self, network: set[int], nodes: tuple[int, ...]) -> tuple[int, ...]:
        """Drop responses from a term that their recipient has left, and would therefore ignore.

        Only its durable term counts, because a crash can undo a term that is not on disk.
        """
        kept = []
        for number in sorted(network):
            _, to, message = self._messages[number]
            durable_term = self._parts.facts(nodes[to - 1]).disk[0].term
            match message:
                case RequestVoteResult(term=term, asked_term=asked, pre_vote=pre_vote):
                    obsolete = term <= durable_term and asked < durable_term + pre_vote
                case AppendEntriesResult(term=term):
                    obsolete = term < durable_term
                case _:
                    obsolete = False
            if not obsolete:
                kept.append(number)
        return tuple(kept)

    # Properties

    def _remember(
        self,
        position: int,
        part: int,
        nodes: tuple[int, ...],
        leaders: tuple[tuple[int, int], ...],
        committed: tuple[tuple[int, bytes], ...],
    ) -> tuple[tuple[tuple[int, int], ...], tuple[tuple[int, bytes], ...]]:
        """Return the history variables updated with this step.

        Raise Violation if it contradicts them.
        """
        facts = self._parts.facts(part)
        if facts.role is Role.LEADER:
            leader = dict(leaders).setdefault(facts.term, position + 1)
            if leader != position + 1:
                raise Violation(
                    "election safety",
                    f"members {leader} and {position + 1} both lead term {facts.term}",
                )
            leaders = tuple(sorted({*leaders, (int(facts.term), position + 1)}))
        for index in range(facts.commit_index):
            entry = facts.log[index]
            seen = (int(entry.term), entry.data)
            if index == len(committed):
                committed = (*committed, seen)
                if facts.role is Role.LEADER:
                    self._check_durable(facts, nodes, index + 1)
            elif committed[index] != seen:
                raise Violation(
                    "state machine safety",
                    f"member {position + 1} commits {seen} at index {index + 1}, where {committed[index]} is committed",
                )
        return leaders, committed

    def _check_durable(self, leader: RaftFacts, nodes: tuple[int, ...], index: int) -> None:
        entry = leader.log[index - 1]
        have = [
            voter
            for voter in leader.voters
            if entry in self._parts.facts(nodes[voter - 1]).disk[1][index - 1 : index]
        ]
        if len(have) * 2 <= len(leader.voters):
            raise Violation(
                "durable on a majority",
                f"entry {index} is committed and durable on {sorted(have)} of {sorted(leader.voters)} only",
            )

    def check(self, state: State) -> None:
        """Check log matching, and that the newest leader has every committed entry."""
        nodes, _, _, leaders, committed = state
        logs = [self._parts.facts(part).log for part in nodes]
        for number, log in enumerate(logs):
            for other in logs[:number]:
                _check_matching(log, other)
        if not leaders:
            return
        term, leader = leaders[-1]
        facts = self._parts.facts(nodes[leader - 1])
        if facts.role is Role.LEADER and facts.term == term:
            have = tuple((int(entry.term), entry.data) for entry in facts.log[: len(committed)])
            if have != committed:
                raise Violation(
                    "leader completeness",
                    f"member {leader} leads term {term} with {have}, but {committed} is committed",
                )

    # Symmetry reduction

    def canonical(self, state: State) -> tuple[Any, ...]:
        """Return the smallest of the states that differ only in the members' ids."""
        nodes, network, budgets, leaders, committed = state
        if len(self._renamings) == 1:
            return state
        parts = [self._shapes_of_part(part) for part in nodes]
        messages = [self._shapes_of_message(message) for message in network]
        return (
            min(
                (
                    tuple(sorted([part[r] for part in parts])),
                    tuple(sorted([message[r] for message in messages])),
                    tuple([(term, self._renamings[r][leader - 1]) for term, leader in leaders]),
                )
                for r in self._renamings_of(tuple([min(part) for part in parts]))
            ),
            budgets,
            committed,
        )

    def _renamings_of(self, kinds: tuple[int, ...]) -> list[int]:
        """Return the renamings that sort the members by kind, which does not depend on ids.

        Members of different kinds are never interchangeable, so only those of one kind are
        permuted.
        """
        known = self._orders.get(kinds)
        if known is None:
            known = self._orders[kinds] = [
                r
                for r, names in enumerate(self._renamings)
                if [kinds[names.index(i + 1)] for i in range(len(kinds))] == sorted(kinds)
            ]
        return known

    def _shape(self, picture: object) -> int:
        return self._shapes.setdefault(repr(picture), len(self._shapes))

    def _shapes_of_part(self, part: int) -> tuple[int, ...]:
        known = self._part_shapes.get(part)
        if known is None:
            core = self._parts.made(part)
            assert isinstance(core, RaftNode)
            known = self._part_shapes[part] = tuple(
                self._shape(core.picture_as(_renamer(names))) for names in self._renamings
            )
        return known

    def _shapes_of_message(self, number: int) -> tuple[tuple[int, int, int], ...]:
        known = self._message_shapes.get(number)
        if known is None:
            sender, to, message = self._messages[number]
            shapes = []
            for names in self._renamings:
                name = _renamer(names)
                shapes.append(
                    (name(sender), name(to), self._shape(picture_of_message(message, name)))
                )
            known = self._message_shapes[number] = tuple(shapes)
        return known

    # Reporting

    def runs(self) -> int:
        """Return how often the code under test was run."""
        return self._parts.runs

    def words(self, state: State, choice: Choice) -> str:
        """Describe a choice."""
        del state
        match choice:
            case ("message" | "again" as kind, number):
                sender, to, message = self._messages[number]
                once_more = " (a duplicate remains in flight)" if kind == "again" else ""
                return f"{to} receives from {sender}: {message_in_words(message)}{once_more}"
            case ("written", position):
                return f"{position + 1}: a write becomes durable"
            case ("silence", position):
                return f"{position + 1} has not heard from its leader for an election timeout"
            case ("timeout", position):
                return f"{position + 1}: the election timer fires"
            case ("propose", position):
                return f"{position + 1} proposes an entry"
            case ("heartbeat", position):
                return f"{position + 1}: heartbeats are due"
            case ("crash", position):
                return f"{position + 1} crashes and restarts"
            case ("members", position, number):
                voters = sorted(decode_membership(self._changes[number]).voters)
                return f"{position + 1} is asked to change the voters to {voters}"
        return str(choice)


def _renamer(names: tuple[int, ...]) -> Any:
    return lambda node: names[node - 1] if node else 0


def _check_matching(log: tuple[Entry, ...], other: tuple[Entry, ...]) -> None:
    """Check that entries with the same index and term are identical, as are all earlier entries."""
    for index in range(min(len(log), len(other)), 0, -1):
        if log[index - 1].term == other[index - 1].term:
            if log[:index] != other[:index]:
                raise Violation(
                    "log matching",
                    f"two logs have term {log[index - 1].term} at {index} and differ: {log[:index]} and {other[:index]}",
                )
            return


def members(*node_ids: int, learners: Sequence[int] = ()) -> Membership:
    """Return a membership of these ids."""
    return membership(
        Member(NodeId(i), f"{i:032x}", f"n{i}:1", f"n{i}:2", i in learners)
        for i in (*node_ids, *learners)
    )


def entry(index: int, term: int, data: bytes = b"") -> Entry:
    """Return an entry. Without data, it is the no-op that begins a term."""
    kind = EntryKind.BATCH if data else EntryKind.NOOP
    return Entry(Index(index), Term(term), kind, 0, 0, data)
