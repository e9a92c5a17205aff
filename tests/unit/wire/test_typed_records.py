"""The typed requests, answers and events have the fields that PROTOCOL.md gives them."""

from typing import Any

import pytest
from msgspec import NODEFAULT, structs

from raftlock_wire import answers, checks, requests, top
from raftlock_wire.codec import pack
from raftlock_wire.messages import Event, Op
from raftlock_wire.own import pack_own
from raftlock_wire.status import Status
from tests.unit.wire import document
from tests.unit.wire.samples import GOOD

DOCUMENT = document.read()
RECORD_NAMES = {
    "bounds": "limits",
    "info": "lock",
    "infos": "locks",
    "records": "rows",
    "holder_token": "token",
    "info_token": "token",
    "info_rev": "rev",
    "item_count": "count",
    "quota_max": "limit",
    "rate_max": "limit",
    "refuses_ms": "remaining_ms",
    "total_weight": "weight",
    "smallest_limit": "limit",
    "since_us": "since_wall_us",
}
"""The document's name -> the record's, where they differ. The document has one range per name."""

ANSWERS: list[tuple[type[answers.Answer], Op, str]] = [
    (answers.Answer, Op.CLOSE_SESSION, "OK"),
    (answers.BadRequest, Op.GET, "BAD_REQUEST"),
    (answers.Forbidden, Op.GET, "FORBIDDEN UNAUTHENTICATED"),
    (answers.Overloaded, Op.GET, "OVERLOADED"),
    (answers.RateLimited, Op.GET, "OVERLOADED"),
    (answers.NoQuorum, Op.GET, "NO_QUORUM"),
    (answers.Unknown, Op.GET, "UNKNOWN"),
    (answers.Refused, Op.ADD_MEMBER, "REFUSED"),
    (answers.QuotaExceeded, Op.OPEN_SESSION, "QUOTA_EXCEEDED"),
    (answers.SessionOpened, Op.OPEN_SESSION, "OK"),
    (answers.SessionOpened, Op.ATTACH, "OK"),
    (answers.SessionAlive, Op.KEEP_ALIVE, "OK"),
    (answers.SessionExpired, Op.KEEP_ALIVE, "SESSION_EXPIRED"),
    (answers.Granted, Op.ACQUIRE, "OK"),
    (answers.StillGranted, Op.ACQUIRE, "OK OFFERED"),
    (answers.GrantOver, Op.ACQUIRE, "ENDING NOT_HELD"),
    (answers.Queued, Op.ACQUIRE, "QUEUED"),
    (answers.Held, Op.ACQUIRE, "HELD"),
    (answers.WaitOver, Op.ACQUIRE, "TIMEOUT CANCELLED"),
    (answers.Cancelled, Op.CANCEL, "CANCELLED"),
    (answers.Released, Op.RELEASE, "OK"),
    (answers.NotHeld, Op.RELEASE, "NOT_HELD"),
    (answers.LeaseTerms, Op.CHANGE_TTL, "OK HELD"),
    (answers.Checked, Op.CHECK, "OK OFFERED"),
    (answers.Forced, Op.FORCE_RELEASE, "OK"),
    (answers.Welcome, Op.HELLO, "OK"),
    (answers.ShardWelcome, Op.HELLO, "OK"),
    (answers.UnsupportedVersion, Op.HELLO, "UNSUPPORTED_VERSION"),
    (answers.Renewed, Op.RENEW, "OK"),
    (answers.LockFound, Op.GET, "OK"),
    (answers.LockPage, Op.LIST, "OK"),
    (answers.AuditPage, Op.AUDIT_READ, "OK"),
    (answers.NamedValues, Op.NODE_STATUS, "OK"),
    (answers.NamedValues, Op.SETTINGS, "OK"),
    (answers.NamedValues, Op.IDENTIFY_NODE, "OK"),
    (answers.Details, Op.NODE_DETAILS, "OK"),
    (top.Rankings, Op.TOP, "OK"),
    (answers.MemberList, Op.MEMBERS, "OK"),
    (answers.Successor, Op.TRANSFER_LEADER, "OK"),
    (answers.MembersAndActivity, Op.MEMBERS, "OK"),
    (answers.RecoveryWait, Op.SHORTEN_RECOVERY_WAIT, "OK"),
    (answers.BackupPage, Op.BACKUP, "OK"),
    (answers.ForcedOut, Op.RELEASE, "NOT_HELD"),
    (answers.ClaimsGranted, Op.ACQUIRE_CLAIMS, "OK"),
    (answers.ClaimHeld, Op.ACQUIRE_CLAIMS, "HELD"),
    (answers.Deadlocked, Op.ACQUIRE_CLAIMS, "DEADLOCK"),
    (answers.RunPeriod, Op.BEGIN_RUN, "OK"),
    (answers.MetadataSerial, Op.CHANGE_METADATA, "OK HELD"),
    (answers.Description, Op.DESCRIBE, "OK"),
    (answers.DescriptionWithKeys, Op.DESCRIBE, "OK"),
]
"""Each type of answer, a request that it answers, and the statuses that it carries."""
ITEMS: list[tuple[type[answers.LeaseAnswer], str]] = [
    (answers.LeaseAnswer, "UNKNOWN NO_QUORUM"),
    (answers.LeaseState, "OK ENDING"),
    (answers.LeaseNotHeld, "NOT_HELD"),
    (answers.LeaseEnding, "ENDING"),
    (answers.LeaseForcedOut, "NOT_HELD"),
    (answers.LeaseForbidden, "FORBIDDEN"),
]
EVENTS: list[tuple[type[answers.Record], Event]] = [
    (answers.OfferedEvent, Event.OFFERED),
    (answers.GrantedEvent, Event.OFFERED),
    (answers.TimeoutEvent, Event.TIMEOUT),
    (answers.LockEvent, Event.LOST),
    (answers.LockEvent, Event.CUT),
    (answers.SessionEndedEvent, Event.SESSION_ENDED),
    (answers.RoutesLost, Event.ROUTES_LOST),
    (answers.ForcedEvent, Event.LOST),
    (answers.ForcedEvent, Event.CUT),
    (answers.DeadlockEvent, Event.DEADLOCK),
    (answers.WatchedEvent, Event.WATCHED),
    (answers.WatchEndedEvent, Event.WATCH_ENDED),
]


def record_names(names: tuple[str, ...]) -> tuple[str, ...]:
    """Return what a record calls the fields of a row."""
    return tuple(RECORD_NAMES.get(name, name) for name in names)


def default(record: type[answers.Record], name: str) -> Any:
    """Return the default of a record's field, or NODEFAULT."""
    return next(field.default for field in structs.fields(record) if field.name == name)


def test_every_code_has_a_type() -> None:
    """That includes the commands that only a leader writes."""
    assert set(requests.TYPES) == set(Op)


@pytest.mark.parametrize("op", [Op(code) for code in checks.FIELDS], ids=lambda op: op.name)
def test_a_request_has_the_same_fields_in_its_type_its_checks_and_the_document(op: Op) -> None:
    """The wire form is positional, so two fields in the wrong order would swap their values."""
    documented = [(field.name, field.optional) for field in DOCUMENT.requests[op].fields]
    typed = [
        (field.name.removeprefix("raw_"), not field.required)
        for field in structs.fields(requests.TYPES[op])
    ]
    checked = [(name, False) for name in checks.FIELDS[op]]
    checked += [("reason", True)] if op in checks.OPTIONAL_REASON else []

    assert typed == [("id", False), *documented]
    assert checked == documented


@pytest.mark.parametrize("name", GOOD)
def test_a_typed_request_passes_its_check_and_keeps_its_fields(name: str) -> None:
    """For every valid request of the wire vectors."""
    for fields in GOOD[name]:
        request = requests.from_fields(fields)
        request.check()

        assert pack(request.fields()) == pack(fields)


@pytest.mark.parametrize(("record", "op", "statuses"), ANSWERS)
def test_an_answer_has_the_fields_of_its_row(
    record: type[answers.Answer], op: Op, statuses: str
) -> None:
    """Its default status is one of those that it is listed for."""
    rows = (*DOCUMENT.requests[op].answers, *DOCUMENT.any_answers)

    for status in statuses.split():
        row = next(row for row in rows if row.status == status)
        names = record_names(row.names_of(len(record.__struct_fields__) - 3))
        assert record.__struct_fields__ == ("id", "status", "final", *names)
    if record not in (answers.GrantOver, answers.WaitOver):
        assert Status(default(record, "status")).name == statuses.split()[0]


@pytest.mark.parametrize(("record", "statuses"), ITEMS)
def test_an_item_of_a_renewal_has_the_fields_of_its_row(
    record: type[answers.LeaseAnswer], statuses: str
) -> None:
    """An item has a status, but no id."""
    for status in statuses.split():
        (row,) = (row for row in DOCUMENT.items if row.status == status)
        names = record_names(row.names_of(len(record.__struct_fields__) - 1))
        assert record.__struct_fields__ == ("status", *names)
    assert default(record, "status") in (NODEFAULT, Status[statuses.split()[0]])


@pytest.mark.parametrize(("record", "event"), EVENTS)
def test_an_event_has_the_fields_of_its_row(record: type[answers.Record], event: Event) -> None:
    """Events have the request id 0."""
    names = DOCUMENT.events[event].names_of(len(record.__struct_fields__) - 2)

    assert record.__struct_fields__ == ("id", "code", *names)
    assert default(record, "id") == 0
    assert default(record, "code") in (NODEFAULT, event)


def test_lock_info_has_the_fields_of_its_table() -> None:
    """It is what GET and LIST return."""
    names = tuple(field.name for field in DOCUMENT.info)

    assert answers.LockInfo.__struct_fields__ == record_names(names)
    assert answers.ClaimInfo.__struct_fields__ == record_names(
        tuple(field.name for field in DOCUMENT.claim_info)
    )
    assert f"`[{', '.join(answers.Forcing.__struct_fields__)}]`" in document.PATH.read_text()


def test_a_member_has_the_fields_of_its_table() -> None:
    """So have the other records within the answers to MEMBERS and NODE_DETAILS."""
    assert answers.MemberInfo.__struct_fields__ == tuple(field.name for field in DOCUMENT.member)
    for record in (answers.Period, answers.Sample, answers.LockSummary, top.Ranking, top.Group):
        assert f"`[{', '.join(record.__struct_fields__)}]`" in document.PATH.read_text()
    appended = answers.ShardPeriod.__struct_fields__[len(answers.Period.__struct_fields__) :]
    sentence = "appends `{}` (nil if unknown), and the `{}` and `{}` at".format(*appended)
    assert sentence in document.PATH.read_text()


def test_a_goodbye_has_the_fields_of_its_row() -> None:
    """The record and the document name them differently."""
    assert DOCUMENT.events[Event.GOODBYE].names == ("goodbye", "why")
    assert pack_own(answers.Goodbye(cause="goodbye", text="why")) == pack((0, 7, "goodbye", "why"))


def test_every_record_is_compared_with_the_document() -> None:
    """A new type of answer or event needs a line in the lists above."""
    defined = {
        value
        for value in vars(answers).values()
        if isinstance(value, type) and issubclass(value, answers.Record)
    }
    compared = {record for record, *_ in (*ANSWERS, *ITEMS, *EVENTS)}
    compared |= {
        answers.LockInfo,
        answers.ClaimInfo,
        answers.Forcing,
        answers.MemberInfo,
        answers.Period,
        answers.ShardPeriod,
        answers.Sample,
        answers.LockSummary,
        answers.Goodbye,
        answers.KeyedGranted,
        answers.KeyedQueued,
    }

    assert defined - compared == {answers.Record, answers.Pushed, answers.SessionEvent}


def test_a_record_encodes_as_the_array_of_its_fields() -> None:
    """Defaults are written too: a client reads by position."""
    assert pack_own(answers.Released(id=7)) == pack((7, 0, True))
    assert pack_own(answers.Unknown(id=7)) == pack((7, int(Status.UNKNOWN), False))
