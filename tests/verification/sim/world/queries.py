"""A simulated client's other requests: reads of every kind, and invalid or unauthorised requests.

`checks.answers` verifies the answers. This module checks only that pagination terminates.
"""

import random
from collections.abc import Sequence
from functools import partial
from typing import Any

from raftlock_wire.answers import Answer, Description, LockFound, LockPage
from raftlock_wire.messages import GrantState, ListBy, Op
from tests.verification.checks.invariants import Violation
from tests.verification.model import Model
from tests.verification.sim.world.client import SimClient

PAGES_MAX = 1_000
"""Far more pages than a run's few locks need, even with the empty pages served while an index is built."""
REV_OF_NO_LEASE = 1
"""The first log entry grants nothing, so no lease has this rev."""


class Questions:
    """Generates one client's queries and mistakes.

    It may use any token, session id or nonce of the run.
    """

    def __init__(
        self,
        client: SimClient,
        others: Sequence[SimClient],
        model: Model,
        rng: random.Random,
        resources: Sequence[str],
    ) -> None:
        self._client = client
        self._others = others
        self._model = model
        self._rng = rng
        self._resources = resources
        self._remembered = ("r0", 1)

    def ask(self) -> None:
        """Send a few requests in one frame."""
        weights = {
            self._get: 5, self._check: 4, self._list: 7, self._renew: 2, self._change: 2, self._use_foreign_session: 1,
            self._describe: 4, self._settings: 0.3,
        }  # fmt: skip
        count = self._rng.randint(1, 4)
        for question in self._rng.choices(list(weights), list(weights.values()), k=count):
            question()

    def _any_client(self) -> SimClient:
        return self._client if self._rng.random() < 0.3 else self._rng.choice(self._others)

    def _lease(self) -> tuple[str, int]:
        """Return a resource and a token, which may be current, expired, never issued or another resource's."""
        rng = self._rng
        grants = list(self._model.state.grants.values())
        if not grants or rng.random() < 0.15:
            return self._remembered
        grant = rng.choice(grants)
        name = rng.choice(grant.claims).resource
        if rng.random() < 0.2:
            self._remembered = (name, grant.token)
        return rng.choice(
            [
                (name, grant.token),
                (name, grant.token),
                (rng.choice(self._resources), grant.token),
                (name, grant.token + rng.choice([-1, 1, 1_000])),
            ]
        )

    # Reads

    def _check(self) -> None:
        self._client.check(*self._lease())

    def _get(self) -> None:
        resource, stale = self._rng.choice(self._resources), self._rng.random() < 0.25
        self._client.ask(Op.GET, resource, stale, then=self._got)

    def _got(self, answer: Answer) -> None:
        if not isinstance(answer, LockFound) or answer.lock is None:
            return
        resource, state, token = answer.lock.resource, answer.lock.state, answer.lock.token
        if self._rng.random() < (0.3 if state == GrantState.OFFERED else 0.04):
            self._client.force(resource, token, now=self._rng.random() < 0.3)
        elif self._rng.random() < 0.1:
            self._renew_when_due(resource, token)

    def _list(self) -> None:
        rng, whose = self._rng, self._any_client()
        by = rng.choice(list(ListBy))
        what: Any = rng.choice([f"c{whose.number}", f"c{whose.number}", "c"])
        if by in (ListBy.PREFIX, ListBy.HOLDERS_BY_PREFIX):
            what = rng.choice(["", "", "r", "s", "h", "r1", "q"])
        elif by.name.endswith("PRINCIPAL"):
            what = rng.choice(["", what])
        elif by is ListBy.SESSION:
            what = whose.last_session[0]
        self._first_page(Op.LIST, int(by), what)

    def _describe(self) -> None:
        self._first_page(Op.DESCRIBE, self._rng.choice(self._resources))

    def _first_page(self, *query: Any) -> None:
        self._page(query, "", self._rng.choice([1, 2, 3, 100]), stale=self._rng.random() < 0.25)

    def _page(
        self, query: tuple[Any, ...], cursor: str, limit: int, *, stale: bool, page: int = 1
    ) -> None:
        if page > PAGES_MAX:
            raise Violation("all answered", f"the pages of {query} do not get past {cursor!r}")

        def next_page(answer: Answer) -> None:
            following = answer.cursor if isinstance(answer, LockPage | Description) else ""
            if following and not self._client.stopping:
                self._page(query, following, limit, stale=stale, page=page + 1)

        self._client.ask(query[0], *query[1:], cursor, limit, stale, then=next_page)

    def _settings(self) -> None:
        self._client.ask(Op.SETTINGS)

    # Requests for other clients' locks and sessions

    def _renew(self) -> None:
        self._client.ask(Op.RENEW, [self._lease() for _ in range(self._rng.choice([1, 1, 5]))])

    def _renew_when_due(self, resource: str, token: int) -> None:
        """Renew another client's lease at about the times when it may expire."""
        client = self._client
        for ttl_us in (300_000, 1_000_000, 2_000_000):
            if self._rng.random() < 0.7:
                at_us = client.now_us() + ttl_us + self._rng.randint(-30_000, 30_000)
                client.at(at_us, partial(client.ask, Op.RENEW, [(resource, token)]))

    def _change(self) -> None:
        """Request a change that must be refused, or of which the holder must be notified."""
        client, choice = self._client, self._rng.random()
        resource, token = self._lease()
        if choice < 0.2:
            client.ask(Op.CHANGE_METADATA, resource, token, 1, {"from": f"c{client.number}"})
        elif choice < 0.5:
            client.ask(Op.CHANGE_TTL, resource, token, 100, REV_OF_NO_LEASE)
        elif choice < 0.85:
            client.ask(Op.RELEASE, resource, token)
        else:
            client.force(resource, token, now=self._rng.random() < 0.5)

    def _use_foreign_session(self) -> None:
        """Use another client's session without authorisation."""
        client, other = self._client, self._rng.choice(self._others)
        session, nonce = other.last_session
        if other is client or session == client.last_session[0]:
            return
        if other.principal == client.principal or self._rng.random() < 0.5:
            nonce = bytes(16)
        requests: list[tuple[Any, ...]] = [
            (Op.ATTACH, session, nonce),
            (Op.KEEP_ALIVE, session),
            (Op.CLOSE_SESSION, session),
            (Op.CANCEL, session, 0, 1 << 40),
            (Op.ACQUIRE, session, 0, 1 << 40, "r0", "an intruder", 0, 0, None),
            (
                Op.ACQUIRE_CLAIMS,
                session,
                0,
                1 << 40,
                (("s0", 1, 0),),
                "an intruder",
                0,
                0,
                None,
                (),
            ),
        ]
        # A refused ATTACH must not authorise the request that follows it.
        for request in (requests[0], self._rng.choice(requests[1:])):
            client.ask(*request)
