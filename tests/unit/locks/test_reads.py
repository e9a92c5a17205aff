"""What the table answers without changing: checks, infos, and lists against a twin that sorts everything."""

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.locks import LockTable
from raftlock_wire.messages import GrantState, ListBy
from raftlock_wire.status import Status
from tests.properties import examples
from tests.unit.locks.kit import ADDRESS, ID, Log, check, forcing, get, list_page, renewal, wall

type Info = tuple[Any, ...]
RESOURCE, STATE, TOKEN, SLOT = 0, 1, 2, 6
"""Positions in an info."""


def pages(table: LockTable, by: ListBy, what: Any, limit: int) -> list[Info]:
    """Return all pages of a list, one after the other."""
    found, cursor = [], ""
    for _ in range(1_000):
        page, cursor = list_page(table, int(by), what, cursor, limit)
        assert len(page) <= limit
        found += page
        if not cursor:
            return found
    raise AssertionError("a list does not end")


# one lock


def test_a_check_says_whether_a_token_is_the_current_grant(log: Log) -> None:
    """OK or OFFERED with the lease's rev; NOT_HELD with the token that is current, 0 if none."""
    holder, waiter = log.open(), log.open()
    free = check(log.table, "r", 1_001)
    log.acquire(holder, "r")
    log.queue(waiter, "r")
    held, other = check(log.table, "r", 1_001), check(log.table, "r", 1_000)
    log.linger()
    log.release("r", 1_001)

    assert (free, held, other, check(log.table, "r", 1_002)) == (
        (ID, Status.NOT_HELD, True, 0),
        (ID, Status.OK, True, 4),
        (ID, Status.NOT_HELD, True, 1_001),
        (ID, Status.OFFERED, True, 6),
    )


def test_a_get_shows_everything_of_a_grant(log: Log) -> None:
    """Who has it, under which key and token, since when and from where, and how many wait (R9 needs the key)."""
    session, waiter = log.open(), log.open()
    log.acquire(session, "r", slot=5, n=8, metadata={"job": "7"}, principal="ops")
    log.queue(waiter, "r")

    assert (get(log.table, "r"), get(log.table, "q")) == (
        (
            "r",
            GrantState.HELD,
            1_001,
            4,
            "ann",
            session,
            5,
            8,
            1_000,
            wall(4),
            "ops",
            ADDRESS,
            {"job": "7"},
            1,
            None,
        ),
        None,
    )


def test_a_renewals_answer_names_the_session_count_of_an_in_session_lock_only(log: Log) -> None:
    """A lock in a session carries the session's count of now (L9); one of its own carries none."""
    session = log.open()
    log.acquire(session, "r", ttl_ms=0)
    log.acquire(session, "s", slot=1)
    log.acquire(session, "t", slot=2)
    log.force("t", 1_003, now=True)

    answers = [renewal(log.table, name, token) for name, token in (("r", 1_001), ("s", 1_002))]
    over = [
        renewal(log.table, "t", 1_003),
        renewal(log.table, "r", 1_000),
    ]

    assert (answers, over) == (
        [(Status.OK, 1, 3, 0, -1), (Status.OK, None, 4, 1_000, -1)],
        [(Status.NOT_HELD, 0, forcing(1_003, 6)), (Status.NOT_HELD, 1_001)],
    )


def test_a_lock_of_an_ended_session_is_shown_to_nobody(log: Log) -> None:
    """From the end of its session on it is nobody's, swept or not."""
    session = log.open()
    log.acquire(session, "r", ttl_ms=0)
    log.close(session)

    assert (
        get(log.table, "r"),
        list_page(log.table, ListBy.PREFIX, "", "", 9),
        list_page(log.table, ListBy.SESSION, session, "", 9),
        check(log.table, "r", 1_001),
    ) == (None, ([], ""), ([], ""), (ID, Status.NOT_HELD, True, 0))


# lists by name

names = st.sampled_from(["a", "aa", "ab", "a:", "a:1", "a:10", "a:2", "b", "é", "𝄞", "z"])
owners = st.sampled_from(["ann", "bob"])
prefixes = st.sampled_from(["", "a", "a:", "a:1", "b", "é", "q"])
commands = st.lists(
    st.tuples(names, owners, st.sampled_from(["acquire", "release", "list"])), max_size=40
)


@settings(max_examples=examples(150))
@given(commands=commands, prefix=prefixes, owner=owners, limit=st.integers(1, 4))
def test_lists_match_a_sorted_reference(
    commands: list[tuple[str, str, str]], prefix: str, owner: str, limit: int
) -> None:
    """All pages together are every lock with the prefix, or of the owner, in the order of names, each once."""
    log = Log()
    session = log.open()
    held: dict[str, tuple[int, str]] = {}
    for slot, (name, by, what) in enumerate(commands):
        if what == "acquire" and name not in held:
            log.acquire(session, name, slot=slot, owner=by)
            held[name] = (log.token(name), by)
        elif what == "release" and name in held:
            log.release(name, held.pop(name)[0])
        elif what == "list":
            # In between, so that the index is merged at other moments than at the end.
            list_page(log.table, ListBy.PREFIX, name, "", limit)

    by_prefix = [info[RESOURCE] for info in pages(log.table, ListBy.PREFIX, prefix, limit)]
    by_owner = [info[RESOURCE] for info in pages(log.table, ListBy.OWNER, owner, limit)]

    assert (by_prefix, by_owner) == (
        sorted(name for name in held if name.startswith(prefix)),
        sorted(name for name, (_, of) in held.items() if of == owner),
    )


def test_a_lock_that_is_there_all_the_time_is_listed_whatever_else_changes(log: Log) -> None:
    """A cursor names a place in the order, not a count: what goes and comes between two pages moves nothing."""
    session = log.open()
    for slot, name in enumerate("bdf"):
        log.acquire(session, name, slot=slot)
    first, cursor = list_page(log.table, ListBy.PREFIX, "", "", 2)
    log.release("b", 1_001)
    log.release("d", 1_002)
    for slot, name in enumerate("ace", 3):
        log.acquire(session, name, slot=slot)

    second, end = list_page(log.table, ListBy.PREFIX, "", cursor, 2)

    assert ([i[RESOURCE] for i in first], [i[RESOURCE] for i in second], end) == (
        ["b", "d"],
        ["e", "f"],
        "f",
    )


# lists by session


@pytest.mark.parametrize("limit", [1, 2, 3, 100])
def test_list_by_session_shows_locks_offers_detached_locks_and_waiters(
    log: Log, limit: int
) -> None:
    """Everything that lives with the session, locks by token and then waiters by slot, each once (L9)."""
    other, session = log.open(), log.open()
    for slot, name in enumerate(("o", "w", "v")):
        log.acquire(other, name, slot=slot)
    for slot, name in enumerate("abc"):
        log.acquire(session, name, slot=slot, ttl_ms=0)
    log.acquire(session, "own", slot=3)
    log.queue(session, "w", slot=9)
    log.queue(session, "v", slot=7)
    log.queue(session, "o", slot=8, ttl_ms=0)
    log.linger()
    log.release("o", 1_001)
    # The later token is cut first: the order of a list is that of tokens all the same.
    log.force("c", 1_006, now=False)
    log.force("a", 1_004, now=False)

    found = [
        (i[RESOURCE], i[STATE], i[TOKEN], i[SLOT])
        for i in pages(log.table, ListBy.SESSION, session, limit)
    ]

    assert found == [
        ("a", GrantState.ENDING, 1_004, 0),
        ("b", GrantState.HELD, 1_005, 1),
        ("c", GrantState.ENDING, 1_006, 2),
        ("o", GrantState.OFFERED, 1_008, 8),
        ("v", GrantState.WAITING, 0, 7),
        ("w", GrantState.WAITING, 0, 9),
    ]


def test_a_waiting_acquire_is_shown_with_its_key(log: Log) -> None:
    """The info of a waiter has no token and no rev, and the time when it was queued."""
    holder, waiter = log.open(), log.open()
    log.acquire(holder, "r")
    log.queue(waiter, "r", slot=4)

    assert list_page(log.table, ListBy.SESSION, waiter, "", 9) == (
        [
            (
                "r",
                GrantState.WAITING,
                0,
                0,
                "ann",
                waiter,
                4,
                1,
                1_000,
                wall(5),
                "",
                ADDRESS,
                None,
                0,
                None,
            )
        ],
        "",
    )


@pytest.mark.parametrize(
    "cursor", ["t", "s", "x", "tx", "s-1", "t99999999999999999999", "t²", "s①"]
)
def test_invalid_cursor_is_harmless(log: Log, cursor: str) -> None:
    """Any string is a safe LIST cursor. "t²" passes `isdigit` but not `int`, and must not crash one leader after another."""
    session = log.open()
    log.acquire(session, "r", ttl_ms=0)

    page, following = list_page(log.table, ListBy.SESSION, session, cursor, 9)

    assert (len(page) <= 1, following) == (True, "")
