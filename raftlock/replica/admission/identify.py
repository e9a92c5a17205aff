"""IDENTIFY_NODE: a member asks another node who it is, for a client that has no certificate for the peer port."""

import itertools

from raftlock.replica.clients.connection import ClientConnection
from raftlock.replica.clients.frames import overloaded
from raftlock.replica.clients.outbox import Outbox
from raftlock.replica.effects import Effects, IdentifyJob
from raftlock.replica.handshake import BootstrapTell
from raftlock.telemetry.counters import Counters
from raftlock_wire.answers import Answer, NamedValues, Refused
from raftlock_wire.limits import IDENTIFICATIONS_MAX
from raftlock_wire.requests import IdentifyNode


class Identifications:
    """Turns requests into jobs for the server, and their results into answers."""

    def __init__(self, *, outbox: Outbox, effects: Effects, counters: Counters | None) -> None:
        self._outbox = outbox
        self._effects = effects
        self._counters = counters
        self._numbers = itertools.count(1)
        self._pending: dict[int, tuple[ClientConnection, IdentifyNode]] = {}

    def ask(self, origin: ClientConnection, request: IdentifyNode) -> Answer | None:
        """Start a job. Return an OVERLOADED answer if too many are running."""
        if len(self._pending) >= IDENTIFICATIONS_MAX:
            return overloaded(request.id)
        job = IdentifyJob(next(self._numbers), request.peer_address)
        self._pending[job.number] = (origin, request)
        self._effects.identify_jobs.append(job)
        return None

    def done(self, job: IdentifyJob, result: BootstrapTell | str) -> None:
        """Answer in the next turn, with the node's identity or with why there is none."""
        origin, request = self._pending.pop(job.number)
        answer: Answer
        if isinstance(result, str):
            why = f"no answer from {job.peer_address}: {result}"
            answer = Refused(id=request.id, cause="unreached", why=why)
        else:
            answer = NamedValues(id=request.id, values=result._asdict())
        if self._counters is not None:
            self._counters.operation(request.code, answer.status)
        self._outbox.answers(origin, [answer])
