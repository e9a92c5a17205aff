"""Runs the reference model beside the lock table, and keeps its past states for checking answers."""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

from msgspec import Struct
from msgspec.structs import astuple

from raftlock.locks import Applied, LockTable, listing
from raftlock.locks.state_machine import Group
from raftlock_wire import limits
from raftlock_wire.messages import Op
from raftlock_wire.requests import KeyedRequest, KeyRequest
from raftlock_wire.status import Status
from tests.verification.checks.invariants import Violation
from tests.verification.model import Answer, Model, Request, State


class Command(NamedTuple):
    """A logged command, with the model's answer."""

    principal: str
    address: str
    request: Request
    answer: Answer
    keyed_session: int = 0
    """Of a keyed acquire: the session that its nonce already had."""


class ModelChecks:
    """The model at the newest applied index, and all of its earlier states."""

    def __init__(self, *, whole_every: int = 1) -> None:
        """Answers, events and transitions are compared at each entry, and all holders at every `whole_every`."""
        self._whole_every = whole_every
        self.model = Model(steps_max=limits.STEPS_PER_COMMAND_MAX)
        self.index = 0
        self.events: set[Answer] = set()
        self.renewals: defaultdict[tuple[str, int], list[tuple[int, Answer]]] = defaultdict(list)
        """By (resource, token): the index and the answer of each logged renewal."""
        self.principals: dict[int, str] = {}
        """The principal that acquired each token."""
        self.session_principals: dict[int, str] = {}
        self._keys_compared: object = None
        self._indexes = [0]
        self._states = [State()]

    def applied(self, table: LockTable, groups: Sequence[Group], applied: Applied) -> list[Command]:
        """Apply the next entry to the model, and compare answers, events and holders with the table's."""
        model, self.index = self.model, table.applied_index
        model.begin_entry(self.index, table.stamp_us, table.wall_us)
        commands = []
        for (principal, address, *requests), answers in zip(groups, applied.answers, strict=True):
            for typed_request, typed_answer in zip(requests, answers, strict=True):
                is_about_keys = isinstance(typed_request, KeyRequest)
                request = plain(typed_request) if is_about_keys else typed_request.fields()
                answer = plain(typed_answer)
                session = isinstance(typed_request, KeyedRequest) and model.state.session_of(
                    typed_request.nonce
                )
                expected = model.command(request, principal, address)
                if request[0] == Op.LOGGED_RENEW:
                    self.renewals[request[2], request[3]].append((self.index, expected))
                    self._compare(request, answer, expected)
                else:
                    self._compare(request, answer[1:], expected)
                if request[0] == Op.OPEN_SESSION and expected[0] == Status.OK:
                    self.session_principals[expected[2]] = principal
                if request[0] == Op.ACQUIRE_KEYED and expected[0] == Status.QUEUED:
                    self.session_principals[expected[-1]] = principal
                commands.append(Command(principal, address, request, expected, session or 0))
        model.end_entry()
        self._compare("events", list(map(plain, applied.events)), model.events)
        self._compare_transitions(applied)
        self._compare("key events", list(map(plain, applied.key_events)), model.key_changes)
        self.events.update(model.events)
        if commands:
            self._compare_state(table)
        if model.state != self._states[-1]:
            self._indexes.append(self.index)
            self._states.append(model.state.copy())
            self.principals.update((g.token, g.principal) for g in model.state.grants.values())
        return commands

    def _compare_transitions(self, applied: Applied) -> None:
        """Compare what watches are told: the transitions, and the grants that they leave."""
        transitions = [(what, grant.token) for what, grant in applied.transitions]
        self._compare("transitions", transitions, self.model.transitions)
        for token, grant in {grant.token: grant for _, grant in applied.transitions}.items():
            if (known := self.model.state.grants.get(token)) is not None:
                found = (grant.state, grant.offer, grant.metadata, grant.granted_wall_us)
                self._compare(
                    token, found, (known.state, known.offer, known.metadata, known.wall_us)
                )

    def _compare_state(self, table: LockTable) -> None:
        state = self.model.state
        self._compare(
            "last token, locks, waiters and sessions",
            (table.token, table.lock_count, table.waiter_count, table.session_count),
            (self.model.token, len(state.grants), len(state.waiters), len(state.sessions)),
        )
        self._compare("keyed outcomes", len(table.keyed.by_nonce), len(state.keyed))
        self._compare("jobs", table.runs.by_job.keys(), state.runs.keys())
        space, keys = table.keys, state.keys
        self._compare(
            "revision, floor, keys and leases",
            (space.revision, space.ring.floor, len(space.by_key), len(space.lease_tokens)),
            (keys.revision, keys.floor, len(keys.pairs), len(keys.leases)),
        )
        if self.index % self._whole_every:
            return
        self._compare_keys(table)
        self._compare("size", table.size, self.model.size)
        for resource in {name: None for grant in state.grants.values() for name in grant.names}:
            info = listing.get(table, resource)
            self._compare(resource, info and astuple(info), state.get(resource))

    def _compare_keys(self, table: LockTable) -> None:
        space, keys = table.keys, self.model.state.keys
        # Records are never changed, so an equal list has been compared before.
        found = (list(space.by_key.values()), space.ring.copy(), keys)
        if found != self._keys_compared:
            self._keys_compared = found
            self._compare("keys", list(plain(found[0])), sorted(keys.pairs.values()))
            self._compare("ring", plain(found[1]), keys.ring)
        self._compare("size of the keys", space.size, keys.size)
        for lease_id, expected in keys.leases.items():
            one = table.key_lease(lease_id)
            terms = one and (one.token, one.ttl_ms, one.principal, one.rev, one.stamp_us)
            self._compare(f"lease {lease_id}", terms, expected)
            self._compare(f"keys of {lease_id}", space.keys_of(lease_id), keys.keys_of(lease_id))

    def _compare(self, what: object, found: object, expected: object) -> None:
        if expected != found:
            raise Violation(
                "apply follows the model",
                f"index {self.index}, {what}: the table has {found}, the model {expected}",
            )

    def states(self, low: int, high: int) -> list[State]:
        """Return the states after the entries `low` to `high`, oldest first."""
        return self._states[
            bisect_right(self._indexes, low) - 1 : bisect_right(self._indexes, high)
        ]


def plain(value: Any) -> Any:
    """Return a record as a client decodes it, with tuples for all records and lists within it."""
    if isinstance(value, Struct):
        tag = value.__struct_config__.tag
        value = astuple(value) if tag is None else (tag, *astuple(value))
    return tuple(map(plain, value)) if isinstance(value, tuple | list) else value
