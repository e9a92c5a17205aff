"""Descriptions and lists of names with several holders, however they are cut into pages."""

import pytest

from raftlock.locks import listing
from raftlock_wire.messages import GrantState, ListBy
from raftlock_wire.requests import Describe
from tests.unit.locks.kit import ID, forcing, get


@pytest.fixture
def table(log, monkeypatch):
    monkeypatch.setattr(listing, "SCAN_STEPS_MAX", 1)
    ann, bob, dead = log.open(), log.open(), log.open()
    log.claim(dead, ("p/r", 1, 0), owner="ann", ttl_ms=0)
    log.claim(ann, ("p/r", 1, 0), ("p/s", 2, 5))
    log.claim(bob, ("p/r", 1, 9), owner="bob")
    log.acquire(ann, "q", slot=1)
    log.table.token += 1_000
    log.claim(ann, ("p/r", 1, 0), slot=2)
    log.claim(bob, ("q", 1, 1), ("p/r", 1, 1), slot=1, owner="bob", wait_ms=9_000)
    log.claim(dead, ("p/r", 1, 0), slot=1, owner="bob", wait_ms=9_000)
    log.claim(ann, ("p/r", 1, 0), slot=3, wait_ms=9_000)
    log.force("p/r", 2_005, now=False)
    log.close(dead)
    return log.table


@pytest.mark.parametrize("limit", [1, 2, 1_000])
@pytest.mark.parametrize(
    ("by", "what", "expected"),
    [
        (ListBy.PREFIX, "p/", "p/r:1002 p/s:1002"),
        (ListBy.HOLDERS_BY_PREFIX, "", "p/r:1002 p/r:1003 p/r:2005 p/s:1002 q:1004"),
        (ListBy.OWNER, "ann", "q:1004 p/r:1002 p/s:1002 p/r:2005"),
        (ListBy.HOLDERS_BY_OWNER, "bob", "p/r:1003"),
        (ListBy.WAITERS_BY_OWNER, "bob", "q:0 p/r:0"),
    ],
)
def test_a_list_shows_each_claim_once(table, by, what, expected, limit):
    found, cursor = listing.list_page(table, by, what, "", limit)
    while cursor:
        page, cursor = listing.list_page(table, by, what, cursor, limit)
        found += page

    assert " ".join(f"{info.resource}:{info.token}" for info in found) == expected


@pytest.mark.parametrize("limit", [1, 2, 1_000])
def test_a_description_shows_the_holders_and_then_the_queue(table, limit):
    pages = [listing.describe(table, Describe(ID, "p/r", "", limit, False))]
    while cursor := pages[-1].cursor:
        pages.append(listing.describe(table, Describe(ID, "p/r", cursor, limit, False)))

    assert [(i.owner, i.state, i.limit, i.names) for page in pages for i in page.locks] == [
        ("ann", GrantState.HELD, 0, 2),
        ("bob", GrantState.HELD, 9, 1),
        ("ann", GrantState.ENDING, 0, 1),
        ("bob", GrantState.WAITING, 1, 2),
        ("ann", GrantState.WAITING, 0, 1),
    ]
    assert (pages[0].limit, pages[0].forcings) == (9, [forcing(2_005, 13)])


def test_an_older_client_sees_the_oldest_holder_in_the_form_that_it_knows(table):
    info = get(table, "p/r")

    assert (len(info), info[2]) == (15, 1_002)


def test_a_description_skips_nobody_when_its_last_waiter_has_queued_again(log):
    log.acquire(log.open(), "r")
    first, second = log.open(), log.open()
    log.queue(first, "r")
    log.queue(second, "r")
    cursor = listing.describe(log.table, Describe(ID, "r", "", 2, False)).cursor

    log.acquire(first, "r", n=2, wait_ms=9_000)

    rest = listing.describe(log.table, Describe(ID, "r", cursor, 9, False)).locks
    assert [info.session for info in rest] == [second, first]
