"""Detects rare situations in logged commands, from the table before a command and its answer."""

from collections.abc import Iterator

from msgspec.structs import replace

from raftlock.locks import Result
from raftlock.locks.commands.acquire import GRANT, TABLE_SIZE, WAITER
from raftlock.locks.state import State
from raftlock_wire import answers, limits, requests
from raftlock_wire.messages import GrantState
from raftlock_wire.requests import Request
from raftlock_wire.status import Status
from tests.verification.sim import key_situations


def before_command(table: State, request: Request) -> Iterator[str]:
    """Yield the situations that a command is about to encounter."""
    match request:
        case requests.Acquire() | requests.AcquireClaims():
            yield from _acquire(table, request)
        case requests.LeaseRequest(resource=""):
            yield from key_situations.on_lease(table, request)
        case requests.WriteKeys():
            yield from key_situations.on_write(table, request)
        case requests.LeaseRequest():
            yield from _on_lease(table, request)
        case requests.Cancel():
            session = table.session(request.session)
            if session is not None and not session.ended:
                outcome = session.slots.get(request.slot)
                if outcome is None or request.n > outcome.n:
                    yield "a cancel overtakes its acquire"
        case requests.WaitTimeout():
            yield (
                "a wait times out"
                if _waits(table, request)
                else "a WaitTimeout finds the wait over"
            )
        case requests.ExpireSession() | requests.CloseSession():
            yield from _end_session(table, request)
        case requests.OpenSession() if request.nonce in table.sessions.by_nonce:
            yield "a session is opened twice with one nonce"
        case requests.AcquireKeyed() if request.nonce in table.sessions.by_nonce:
            yield "a keyed acquire finds its session"
            session = table.session(table.sessions.by_nonce.get(request.nonce) or 0)
            if session is not None and session.ttl_ms != limits.KEYED_TTL_MS:
                yield "a key that began in two steps goes on in one"
        case requests.CancelKeyed() if request.nonce in table.sessions.by_nonce:
            yield "a keyed cancel finds its session"
        case requests.CancelKeyed() if request.nonce not in table.keyed.by_nonce:
            yield "a keyed cancel overtakes its acquire"
        case requests.SweepResource() if request.resource in table.queues.pending_handoff:
            yield "a resource has more dead waiters than one command passes over"
        case _ if type(request) in _FOR_THE_AUDIT:
            yield _FOR_THE_AUDIT[type(request)]


_FOR_THE_AUDIT = {
    requests.Refusals: "a node's refusals come into the log",
    requests.RenewalCounts: "a count of renewals comes into the log",
    requests.MemberChange: "the log says who asked to change the members",
}


def _acquire(table: State, request: requests.AnyAcquire) -> Iterator[str]:
    session, grant = table.session(request.session), table.lookup(request.resource)
    outcome = session.slots.get(request.slot) if session is not None else None
    if outcome is not None and outcome.n == request.n:
        if outcome.status is Status.OK and grant is not None and grant == outcome.of:
            yield "a repeated acquire gets its recorded OK"
    elif grant is None and any(table.grants.holders(request.resource)):
        yield "an acquire meets a lock of an ended session"


def _on_lease(table: State, request: requests.LeaseRequest) -> Iterator[str]:
    grant, is_logged = table.lookup(request.resource, request.token), table.grants.is_logged
    if grant is None or grant.token != request.token:
        if type(request) is requests.ExpireLock:
            yield "an Expire finds another token or none"
        return
    if request.resource != grant.resource:
        yield "a grant is addressed by a name other than its first"
    held, offered = grant.state is GrantState.HELD, grant.state is GrantState.OFFERED
    match request:
        case requests.ExpireLock() if grant.rev != request.rev:
            yield "an Expire finds another rev"
        case requests.ExpireLock() if offered:
            yield "an offer is not taken up and passes on"
        case requests.LoggedRenew() if offered:
            yield "an offer is taken up"
        case requests.LoggedRenew() if held and is_logged(grant):
            yield "a lease of the logged class is renewed"
        case requests.ChangeTtl() if held and grant.ttl_ms:
            if grant.rev != request.rev:
                yield "a change of ttl is refused for its rev"
            elif not is_logged(grant) and is_logged(replace(grant, ttl_ms=request.ttl_ms)):
                yield "a change of ttl moves a lease into the logged class"
        case requests.ForceRelease(now=True):
            yield "a lock is taken away at once"
        case requests.ForceRelease() if grant.offer:
            yield "an offer is set to end"
        case requests.ForceRelease() if not grant.ttl_ms:
            yield "a lock is cut out of its session"


def _waits(table: State, request: requests.WaitTimeout) -> bool:
    session = table.session(request.session)
    if session is None or session.ended or request.slot not in session.waiting:
        return False
    return session.slots[request.slot].n == request.n


def _end_session(
    table: State, request: requests.ExpireSession | requests.CloseSession
) -> Iterator[str]:
    session = table.session(request.session)
    if session is None or session.ended:
        if type(request) is requests.ExpireSession:
            yield "an Expire of a session finds it over"
    elif session.waiting:
        yield "a session ends with waiters"


def of_keyed(answer: Result) -> Iterator[str]:
    """Yield the situations that the answer to a keyed acquire reveals."""
    if isinstance(answer, answers.KeyedGranted) and answer.repeated:
        yield "a repeated key gets its recorded grant"
    elif answer.status == Status.NOT_HELD:
        yield "a repeated key finds its grant over"


def in_answer(request: Request, answer: Result) -> Iterator[str]:
    """Yield the situations that a command's answer reveals."""
    match request, answer:
        case _, answers.QuotaExceeded(quota=quota):
            yield "the table is full" if quota == TABLE_SIZE else "a quota is exceeded"
        case requests.Cancel(), answers.Overloaded():
            yield "a cancel finds no room in the table"
        case _, answers.Cancelled(withdrawn=withdrawn) if withdrawn == GRANT:
            yield "a cancel releases a grant"
        case _, answers.Cancelled(withdrawn=withdrawn) if withdrawn == WAITER:
            yield "a cancel removes a waiter"
        case _, answers.Deadlocked():
            yield "a repeated acquire gets its recorded DEADLOCK"
        case requests.Acquire() | requests.AcquireClaims(), answers.Overloaded(reason="sweep"):
            yield "an acquire is turned away until a sweep"
        case requests.ChangeMetadata(), answers.Answer(status=Status.OK):
            yield "a holder changes its metadata"
        case requests.ChangeMetadata(), answers.Answer(status=Status.HELD):
            yield "a change of metadata is refused for its serial"
        case requests.Acquire() | requests.AcquireClaims(), answers.Answer(status=Status.OFFERED):
            yield "a repeated acquire gets its recorded OFFERED"
        case requests.Acquire() | requests.AcquireClaims(), answers.Answer(status=Status.NOT_HELD):
            yield "a repeated acquire finds its grant over"
