"""What a server sends becomes typed records."""

import json

import pytest
from msgspec import structs

from raftlock_wire import answers, keys, watching
from raftlock_wire.codec import pack, unpack
from raftlock_wire.cycles import Wait
from raftlock_wire.errors import BadFrame
from raftlock_wire.messages import Event, Op
from raftlock_wire.own import pack_own
from raftlock_wire.reading import (
    OtherAnswer,
    details_of,
    id_of,
    read_answer,
    read_event,
    read_frame,
)
from raftlock_wire.status import Status
from tests.unit.wire import document

FORCING = (7, "me", "ops", "h:1", "stuck", 5)
INFO = ("r", 0, 7, 3, "me", 9, 0, 1, 1_500, 2, "", "h:1", None, 0, 250)
STEP = ("r", "me", "you", 7)


def vectors(name):
    listed = json.loads((document.PATH.parent / "vectors" / f"{name}.json").read_text())
    return [pytest.param(vector, id=vector["name"]) for vector in listed]


def message_of(vector):
    _, (message, *_) = read_frame(bytes.fromhex(vector["hex"])[4:])
    return message


def elements(record):
    return unpack(pack_own(record))


@pytest.mark.parametrize("vector", vectors("answers"))
def test_every_answer_of_the_vectors_has_a_record_for_all_its_elements(vector):
    code, message = vector["request"][0], message_of(vector)
    answer = read_answer(code, message)

    if isinstance(answer, OtherAnswer):
        assert message[3:] == ()
    else:
        assert elements(answer)[: len(message)] == message
    if len(elements(answer)) == len(message) and code not in (Op.HELLO, Op.LINK):
        # Elements that are appended come after the optional ones, which are 1 at most.
        longer = (*message, *optional_of(answer), "newer")
        assert elements(read_answer(code, longer))[: len(message)] == message


def test_the_answers_to_keyed_acquires_say_what_a_gateway_needs():
    replies = [one.values[0] for one in vectors("link") if "to: keyed" in one.id]
    messages = [message for vector in replies for message in vector["payload"][1:]]
    granted, held, queued, repeated, *_ = (read_answer(Op.ACQUIRE_KEYED, one) for one in messages)

    assert (granted.repeated, repeated.repeated, repeated.token) == (False, True, granted.token)
    assert (held.resource, queued.session) == ("order:2", 2)


def optional_of(answer):
    optional = {answers.NotHeld: (FORCING,), answers.Overloaded: (1,), answers.MemberList: ((),)}
    return optional.get(type(answer), ())


@pytest.mark.parametrize("vector", vectors("events"))
def test_every_event_of_the_vectors_has_a_record_for_all_its_elements(vector):
    message = message_of(vector)
    event = read_event(message)

    if message[1] in Event:
        assert elements(event)[: len(message)] == message
    else:
        assert event == answers.Pushed(code=message[1])


def test_nested_records_are_typed_and_ignore_appended_elements():
    renewed = read_answer(Op.RENEW, (1, 0, False, ((0, None, 2, 9, 9, "x"), (4, 0, (*FORCING, "x")), (99, "x"))))  # fmt: skip
    page = read_answer(Op.LIST, (1, 0, True, 0, (INFO, (*INFO, 2, 5, 1, False, "x")), ""))
    deadlock = read_event((0, Event.DEADLOCK, 9, 1, 0, 1, ((*STEP, "x"),)))
    change = watching.Change("granted", "r", 7)
    watched = read_event((0, Event.WATCHED, 1, "", True, 5, 0, ((*change, "x"),)))

    assert [type(item) for item in (*renewed.items, *page.locks)] == [
        answers.LeaseState, answers.LeaseForcedOut, answers.LeaseAnswer,
        answers.LockInfo, answers.ClaimInfo,
    ]  # fmt: skip
    assert structs.astuple(renewed.items[1].forcing) == FORCING
    assert (deadlock.cycle[0].other, deadlock.cycle) == ("you", [Wait(*STEP)])
    assert (watched.changes[0].token, watched.changes) == (7, [change])


def test_an_unknown_status_keeps_its_details():
    answer = read_answer(Op.GET, (1, 99, False, "why", 2))

    assert (answer.status, answer.final, details_of(answer)) == (99, False, ("why", 2))


@pytest.mark.parametrize(
    ("code", "answer"),
    [
        (Op.WRITE_KEYS, keys.KeysResult(id=1, revision=2, result=keys.PutResult(2, None))),
        (Op.READ_KEYS, keys.KeysRefused(id=1, problem=keys.Problem.COMPACTED)),
        (Op.KEEP_LEASE, answers.Renewed(id=1, items=[answers.LeaseNotHeld(token=0)])),
        (Op.GRANT_LEASE, answers.NoQuorum(id=1, why="no leader")),
    ],
)
def test_key_requests_have_their_own_answers(code, answer):
    assert read_answer(code, elements(answer)) == answer


@pytest.mark.parametrize(
    ("code", "array"),
    [
        (Op.RELEASE, (1, 0)),
        (Op.RELEASE, (1, "OK", True)),
        (Op.RELEASE, (1, {}, True)),
        (Op.RELEASE, (1, 99, "yes")),
        (Op.ACQUIRE, (1, 0, True, 0, 7)),
        (Op.ACQUIRE, (1, 0, True, 0, "7", 1)),
        (Op.ACQUIRE, (1, Status.DEADLOCK, True, 0, ())),
        (Op.ACQUIRE, (1, Status.DEADLOCK, True, 0, (STEP[:3],))),
        (Op.RENEW, (1, 0, True, ())),
        (Op.RENEW, (1, 0, True, ((),))),
        (Op.LIST, (1, 0, True, 0, "", "")),
        (Op.LIST, (1, 0, True, 0, (7,), "")),
        (Op.HELLO, (1, 0, True, 1, "c", 1, (), {}, ("set", 1, (("c", 0, ()),)))),
    ],
)
def test_a_malformed_answer_is_a_bad_frame(code, array):
    with pytest.raises(BadFrame, match="malformed answer"):
        read_answer(code, array)


@pytest.mark.parametrize("frame", [7, (), ("leader",), (1, 7), (1, ()), (1, (0,)), (1, (0, 2, 9))])
def test_a_malformed_frame_or_event_is_a_bad_frame(frame):
    with pytest.raises(BadFrame):
        [id_of(message) or read_event(message) for message in read_frame(pack(frame))[1]]
