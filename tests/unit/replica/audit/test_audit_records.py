"""Records that clients ask a node for: one page is read at a time, the line is bounded, and the loop is left alone."""

import re
from itertools import count
from typing import Any
from urllib.parse import parse_qsl

import pytest
from msgspec.structs import replace

from raftlock.audit import AuditDamaged
from raftlock.gateways.http.endpoints import audit as http
from raftlock.gateways.http.problems import Problem
from raftlock.replica.jobs.queries import RecordsJob, RecordsRead, RecordsRunner
from raftlock.server.audit.threads import PAGE_S, REST, SLICE_S, paced
from raftlock_wire import limits
from raftlock_wire.codec import pack, unpack
from raftlock_wire.messages import Op
from raftlock_wire.requests import from_fields
from raftlock_wire.status import Status
from tests.unit.audit.kit import audit_on, records, sim_disk
from tests.unit.replica.kit import Nodes

NOTHING = (None,) * 7
MOST_OF_ONE = limits.AUDIT_READS_PER_CONNECTION_MAX


def asks(request_id: int) -> tuple[Any, ...]:
    """Return a request for everything."""
    return (int(Op.AUDIT_READ), request_id, 1, 0, *NOTHING, 100)


def read_of(job: RecordsJob) -> RecordsRead:
    """Return an empty page for a job."""
    answer = (job.request.id, int(Status.OK), True, job.applied_index, [], 1, 0, True, [])
    return RecordsRead(Status.OK, pack([answer]), 0, 0)


def test_any_node_serves_pages_locally_one_at_a_time() -> None:
    """A follower too: nothing is forwarded, and the second page is read when the first was answered."""
    nodes = Nodes(3)
    nodes.lead()
    nodes.run(40)
    follower = nodes.follower()
    conn = nodes.connect(follower)
    nodes.send(conn, asks(1), asks(2))
    nodes.run(2)
    first = list(nodes.record_jobs)
    nodes.replicas[follower].audit_queries.done(read_of(first[0]))
    nodes.run(1)
    second = nodes.record_jobs[len(first) :]
    nodes.replicas[follower].audit_queries.done(read_of(second[0]))
    nodes.run(1)

    assert [job.request.id for job in (*first, *second)] == [1, 2]
    assert first[0].applied_index == nodes.replicas[follower].applied_index > 0
    assert [(m[0], m[1]) for m in nodes.took(conn)] == [(1, Status.OK), (2, Status.OK)]
    assert nodes.forwarded == []


def test_query_queue_is_bounded_per_connection_and_in_total() -> None:
    """What is beyond is OVERLOADED, and who came before is answered."""
    nodes = Nodes(1)
    leader = nodes.lead()
    greedy, modest = nodes.connect(leader), nodes.connect(leader)
    nodes.send(greedy, *[asks(i) for i in range(1, MOST_OF_ONE + 3)])
    nodes.send(modest, asks(1))
    nodes.run(2)

    refused = [(m[0], m[1], m[4]) for m in nodes.took(greedy)]

    assert refused == [
        (MOST_OF_ONE + 1, Status.OVERLOADED, "queue"),
        (MOST_OF_ONE + 2, Status.OVERLOADED, "queue"),
    ]
    assert (nodes.took(modest), nodes.replicas[leader].status.queue_lengths()["audit_pages"]) == (
        [],
        MOST_OF_ONE + 1,
    )
    many = [nodes.connect(leader) for _ in range(limits.AUDIT_READS_MAX)]
    for conn in many:
        nodes.send(conn, asks(1))
    nodes.run(3)
    assert (
        nodes.replicas[leader].status.queue_lengths()["audit_pages"] == limits.AUDIT_READS_MAX + 1
    )
    assert nodes.took(many[-1])[0][:2] == (1, Status.OVERLOADED)


def test_nothing_is_read_for_a_closed_connection() -> None:
    """A connection that closed leaves the line, and the next one is served."""
    nodes = Nodes(1)
    leader = nodes.lead()
    first, gone, last = (nodes.connect(leader) for _ in range(3))
    for number, conn in enumerate((first, gone, last), 1):
        nodes.send(conn, asks(number))
    nodes.run(2)
    nodes.replicas[leader].client_closed(gone)
    nodes.run(1)
    nodes.replicas[leader].audit_queries.done(read_of(nodes.record_jobs[0]))
    nodes.run(2)

    assert [job.request.id for job in nodes.record_jobs] == [1, 3]
    assert nodes.replicas[leader].audit_queries.records == 0


def answered(read: RecordsRead) -> Any:
    """Return the one answer of a page."""
    (answer,) = unpack(read.encoded)
    return answer


def test_an_answer_is_encoded_as_any_other() -> None:
    """The bytes are those of `pack`, though their parts were put together."""
    disk = sim_disk()
    log = audit_on(disk)
    log.append(records())
    log.publish_pending()
    read = RecordsRunner(disk).run(RecordsJob(from_fields(asks(7)), 300))
    answer = answered(read)

    assert pack([answer]) == read.encoded
    assert (answer[:4], len(answer), len(answer[8])) == ((7, Status.OK, True, 300), 9, 100)
    assert (read.records, read.scanned > 0) == (100, True)


def test_read_failure_is_returned_as_an_answer() -> None:
    """No audit, a damaged one, a disk that fails: REFUSED with the cause. None of them ends the node."""

    class Broken:
        def __init__(self, error: Exception) -> None:
            self._error = error

        def list(self) -> list[str]:
            raise self._error

        def size(self, name: str) -> int:
            raise self._error

        def pread(self, name: str, offset: int, size: int) -> bytes:
            raise self._error

    damaged = AuditDamaged(file="f", offset=3, problem="torn")
    runners = (None, Broken(damaged), Broken(OSError(5, "Input/output error")))
    answers = [
        answered(RecordsRunner(files).run(RecordsJob(from_fields(asks(7)), 1))) for files in runners
    ]

    assert [answer[:4] for answer in answers] == [
        (7, Status.REFUSED, True, "no_audit"),
        (7, Status.REFUSED, True, "unreadable"),
        (7, Status.REFUSED, True, "unreadable"),
    ]
    assert "f at offset 3: torn" in answers[1][4]


@pytest.mark.parametrize("busy", [False, True])
def test_the_thread_rests_for_longer_than_it_works(busy: bool) -> None:
    """After each slice in which anything came for the loop; a page is over after half a second."""
    now, rested = 0.0, 0.0
    frames = count()

    def rest(seconds: float) -> None:
        nonlocal now, rested
        now += seconds
        rested += seconds

    goes_on = paced(lambda: next(frames) if busy else 0, clock=lambda: now, rest=rest)
    steps = 0
    while goes_on():
        now += SLICE_S / 4
        steps += 1

    worked = steps * SLICE_S / 4
    assert REST * worked * busy == pytest.approx(rested, rel=0.01)
    assert worked + rested == pytest.approx(PAGE_S, rel=0.02)


@pytest.mark.parametrize(
    ("query", "field"),
    [
        ({"lock": "a"}, "lock"),
        ({"resource": ""}, "resource"),
        ({"owner": "x" * 257}, "owner"),
        ({"operation": "x" * 33}, "operation"),
        ({"operation": "aquire"}, "operation"),
        ({"token": "0"}, "token"),
        ({"token": "-1"}, "token"),
        ({"since": "yesterday"}, "since"),
        ({"until": "9" * 9 + "d"}, "until"),
        ({"from": "0"}, "from"),
        ({"from": "1.2.3"}, "from"),
        ({"from": str(1 << 53)}, "from"),
        ({"limit": "1001"}, "limit"),
        ({"limit": "ten"}, "limit"),
    ],
)
def test_a_wrong_query_is_named(query: dict[str, str], field: str) -> None:
    """With what is allowed."""
    with pytest.raises(Problem) as refused:
        http.records_page(query)

    assert (refused.value.extra["field"], bool(refused.value.extra["allowed"])) == (field, True)


@pytest.mark.parametrize("until", ["9999-12-31T00:00:00Z", "2256-01-01"])
def test_far_future_time_is_clamped(until: str) -> None:
    """Who wants all records up to now and later says so with any date; the next page has the same question."""
    page = http.records_page({"until": until})
    link = http.next_path(page, [(8, 2)])
    again = http.records_page(dict(parse_qsl(link.partition("?")[2])))

    replace(page, id=1).check()
    assert (page.until_us, again.until_us) == (limits.NUMBER_MAX, limits.NUMBER_MAX)


def test_query_fields_carry_over_to_the_next_page_link() -> None:
    """Every field arrives, a time with and without its zone; the link of the next page has them all."""
    query = {
        "resource": "a", "prefix": "ü&", "owner": "o", "token": "7", "operation": "acquire",
        "since": "2026-11-25T13:00:00 01:00", "until": "2026-11-26", "from": "5.6", "limit": "9",
    }  # fmt: skip
    page = http.records_page(query)
    link = http.next_path(page, [(8, 2)])
    names = dict(part.split("=") for part in link.partition("?")[2].split("&"))

    replace(page, id=1).check()
    assert page.fields()[2:9] == (5, 6, "a", "ü&", "o", 7, "acquire")
    assert page.fields()[9:] == (1_795_608_000_000_000, 1_795_651_200_000_000, 9)
    assert (names["prefix"], names["from"], names["limit"]) == ("%C3%BC%26", "8.2", "9")
    assert names["since"] == "2026-11-25T12%3A00%3A00.000000Z"


@pytest.mark.parametrize(
    ("since", "until"), [("1h", "2h"), ("1h", "1h"), ("2026-11-25", "2026-11-25"), ("2026-11-26T00:30+01:00", "2026-11-25")]
)  # fmt: skip
def test_a_time_that_ends_before_it_begins_is_refused(since: str, until: str) -> None:
    """It has no record, and an empty page would look like an answer. Who means a day names the next one as its end."""
    with pytest.raises(Problem) as caught:
        http.records_page({"since": since, "until": until})

    assert (caught.value.status, caught.value.extra) == (
        400, {"field": "until", "allowed": "a time later than `since`"},
    )  # fmt: skip
    assert re.fullmatch(r"until: \S+Z is not later than since, \S+Z", caught.value.detail)
