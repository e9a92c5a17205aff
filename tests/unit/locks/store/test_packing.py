"""Grants that have been held for a while are packed, and nobody can tell."""

import gc
import random
from typing import Any

import pytest
from msgspec.structs import astuple

from raftlock.locks import LockTable
from raftlock.locks.model import Grant
from raftlock.locks.store.packing import Lease, Young, grant_of, leases_in, packed
from raftlock_wire.messages import GrantState, Op
from raftlock_wire.status import Status
from tests.model.logs import random_log
from tests.unit.locks.kit import Log


@pytest.fixture(autouse=True)
def small_nursery(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a table that settles keep one grant out of its buckets."""
    monkeypatch.setattr("raftlock.locks.store.nursery.NURSERY_MAX", 1)


def grant(**changes: Any) -> Grant:
    """Return a grant with a metadata, so that each kind of field is in it."""
    made = Grant(
        resource="r",
        token=1 << 50,
        rev=7,
        state=GrantState.OFFERED,
        owner="ann",
        session=3,
        slot=4_095,
        n=1 << 40,
        ttl_ms=100,
        wait_ms=1,
        metadata={"why": "ünknown"},
        principal="p",
        address="10.0.0.1:5000",
        granted_wall_us=1 << 51,
        stamp_us=9,
        offer=True,
        cut=False,
    )
    return made._replace(**changes)


def test_a_lease_has_the_fields_of_its_grant_however_that_is_kept() -> None:
    """They are read by their places: a field that only a Grant got would shift the stamp."""
    grants = [
        grant(resource="a"),
        grant(resource="b", state=GrantState.ENDING, metadata=None, offer=False, cut=True),
        grant(resource="c", state=int(GrantState.HELD), stamp_us=1 << 60),
    ]
    bucket = {"a": grants[0], "b": packed(grants[1]), "c": tuple(grants[2])}

    found = leases_in(bucket)

    assert Lease.__struct_fields__ == Grant._fields[1:]
    assert [(resource, *astuple(lease)) for resource, lease in found] == grants
    assert found[1][1].state is GrantState.ENDING


@pytest.mark.parametrize("state", GrantState)
def test_what_was_packed_comes_back_as_it_was(state: GrantState) -> None:
    """Each field, and the state as the enum that code compares with `is`."""
    before = grant(state=state)

    after = grant_of("r", packed(before))

    assert (after, type(after.state)) == (before, GrantState)


@pytest.mark.parametrize("bad", [tuple(grant())[:-1], grant(state=9), (*grant(), 1)])
def test_what_is_no_grant_is_not_packed(bad: Any) -> None:
    """A snapshot that holds something else is refused when it is loaded, not when the lock is looked at."""
    with pytest.raises(ValueError, match="not a grant"):
        packed(bad)


@pytest.mark.parametrize("seed", range(6))
def test_packed_or_not_answers_and_state_are_the_same(seed: int) -> None:
    """Of two tables that apply one log, one packs nearly every grant after each entry: nothing that they say differs."""
    log = random_log(seed, 150)
    plain, packing = LockTable(), LockTable()
    packing.young = Young(0)
    rng = random.Random(seed)
    for entry in log:
        said = [plain.apply(*entry), packing.apply(*entry)]
        for _ in range(rng.randrange(3)):
            packing.settle()
        assert said[0].answers == said[1].answers
        assert said[0].effects == said[1].effects
        assert said[0].made == said[1].made
        assert [said[0].owners, said[0].brief] == [said[1].owners, said[1].brief]
        assert [said[0].granted, said[0].ended] == [said[1].granted, said[1].ended]

    assert plain.digest() == packing.digest()


def test_only_what_stays_is_packed() -> None:
    """A lock that is released among the next few thousand costs nothing for it; one that stays is packed."""
    log = Log()
    session = log.open()
    log.acquire(session, "kept", slot=1)
    log.acquire(session, "gone", slot=2)
    log.release("gone", log.token("gone"))
    log.table.settle()
    before = type(log.table.stored("kept"))
    log.acquire(session, "young", slot=3)
    log.table.settle()

    stored = {name: type(log.table.stored(name)) for name in ("kept", "young")}
    assert (before, stored) == (tuple, {"kept": bytes, "young": tuple})


def test_a_short_lock_leaves_the_buckets_alone() -> None:
    """Also while it is looked at: in a large table they are in no cache."""
    log = Log()
    log.acquire(log.open(), "r", ttl_ms=5_000)
    log.table.settle()

    assert log.table.stored_all(["r"]) == [kept_grant(log, "r")]
    assert not any(log.table.buckets)


def test_a_snapshot_has_the_nursery_of_its_index() -> None:
    """And nothing that leaves the nursery for a bucket later."""
    log = Log()
    session = log.open()
    for name in ("released", "waited for", "before"):
        log.acquire(session, name, ttl_ms=5_000)
    digest = log.table.clone().digest()
    stream = log.table.begin_snapshot()
    log.release("released", log.token("released"))
    log.acquire(session, "waited for", slot=3, wait_ms=1_000)
    log.acquire(session, "packed meanwhile", slot=1)
    log.acquire(session, "after", slot=2)
    log.table.settle()
    loader = LockTable.loader()

    for chunk in iter(stream.next_chunk, None):
        loader.feed(chunk)

    assert loader.finish().digest() == digest


@pytest.mark.parametrize("op", [Op.CHANGE_TTL, Op.EXPIRE_LOCK])
def test_a_grant_that_leaves_the_nursery_within_an_entry_is_still_held(op: Op) -> None:
    """No bucket had a grant when the entry began. A command that ends nothing puts one there, and an acquire follows."""
    log = Log()
    session = log.open()
    token, rev = log.acquire(session, "r")[4:6]
    fields = (2_000, rev) if op is Op.CHANGE_TTL else (rev + 1,)
    acquire = (int(Op.ACQUIRE), 2, session, 1, 1, "r", "bob", 1_000, 0, None)

    ((_, answer),) = log.entry(("", "", (int(op), 1, "r", token, *fields), acquire))

    assert (answer[1], log.token("r")) == (Status.HELD, token)


def test_an_index_that_is_built_anew_has_the_nursery() -> None:
    """No name was noted while there was none."""
    log = Log()
    log.acquire(log.open(), "r")

    assert [info[0] for info in log.table.list_page(0, "", "", 9)[0]] == ["r"]


def test_a_snapshot_keeps_a_packed_lease_that_is_released_meanwhile() -> None:
    """It is of its own index, byte for byte."""
    log = Log()
    log.table.young = Young(0)
    log.acquire(log.open(), "r", ttl_ms=5_000)
    log.table.empty_nursery()
    log.table.settle()
    undisturbed = log.table.clone().begin_snapshot()
    stream = log.table.begin_snapshot()
    assert type(log.table.bucket("r")["r"]) is bytes

    log.release("r", log.token("r"))

    saved = [b"".join(iter(one.next_step, None)) for one in (stream, undisturbed)]
    assert (saved[0], log.table.grant("r")) == (saved[1], None)


def kept_grant(log: Log, name: str) -> Grant:
    """Return the record in the table."""
    found = log.table.grant(name)
    assert found is not None
    return found


def test_a_grant_that_changed_since_is_not_packed_as_it_was() -> None:
    """What is young is looked up by identity: packing an older record would undo the change."""
    log = Log()
    log.acquire(log.open(), "r")
    old = kept_grant(log, "r")
    young = Young(0)
    young.add(log.last.made[0])
    log.table.put(old._replace(rev=99))

    count = young.settle(log.table.buckets, 4_095)

    assert (count, kept_grant(log, "r").rev) == (0, 99)


def test_a_copy_of_a_table_shares_no_young_grants() -> None:
    """A copy's records are others: what is young in the one must not be packed into the other."""
    log = Log()
    log.acquire(log.open(), "r")

    copied = log.table.clone()

    assert (copied.young is log.table.young, copied.digest()) == (False, log.table.digest())


def test_the_collector_looks_at_a_new_grant_once() -> None:
    """It forgets a tuple of numbers and text. By its names the grant has a GrantState all the same."""
    log = Log()
    log.acquire(log.open(), "r")

    gc.collect(1)

    grant = log.table.grant("r")
    assert not gc.is_tracked(log.table.nursery["r"])
    assert grant is not None
    assert grant.state is GrantState.HELD
