"""The results of a batch, which are compact where they follow from the first token."""

import pytest

from raftlock.audit.segments.results import decode_results, encode_results
from raftlock.locks import LockTable
from raftlock.locks.versions import OWNERS_SINCE
from raftlock_wire.codec import unpack
from raftlock_wire.messages import Op
from raftlock_wire.own import pack_own
from tests.model.logs import random_log
from tests.unit.locks.kit import Log


@pytest.mark.parametrize("seed", range(8))
def test_decoded_results_equal_the_answers(seed: int) -> None:
    """Whatever a log holds, its records say each answer, effect and owner as apply gave them, in both versions."""
    table = LockTable()
    table.set_version(OWNERS_SINCE if seed % 2 else 1)
    owners = 0
    compact = 0
    for index, stamp_us, wall_us, groups in random_log(seed, 300, sizes=False):
        applied = table.apply(index, stamp_us, wall_us, groups)
        compact += len(groups) - applied.compact.count(None)

        results = encode_results(applied)

        told = decode_results(results, groups, index)
        assert (list(map(list, told.answers)), list(told.effects), list(told.owners)) == (
            [list(unpack(pack_own(answers))) for answers in applied.answers],
            applied.effects,
            applied.owners,
        )
        owners += len(told.owners)
    assert compact > 0
    assert (owners > 0) == (table.version >= OWNERS_SINCE)


def compact_of(log: Log, *requests: tuple[object, ...]) -> tuple[int, int] | None:
    """Apply requests as one group, and return what stands for its answers."""
    log.entry(("", "a:1", *requests))
    return log.last.compact[0]


def test_only_immediate_grants_and_releases_are_compact() -> None:
    """A refusal, a wait, a retry, and a release that offers the lock to the next one are told in full."""
    log = Log()
    session, other = log.open(), log.open()

    def acquire(
        slot: int, n: int, name: str, *, wait_ms: int = 0, of: int = session
    ) -> tuple[object, ...]:
        return (int(Op.ACQUIRE), 7, of, slot, n, name, "o", 5_000, wait_ms, None)

    first = log.table.token
    granted = compact_of(log, acquire(0, 1, "a"), acquire(1, 1, "b"))
    again = compact_of(log, acquire(0, 1, "a"))
    refused = compact_of(log, acquire(2, 1, "a"))
    queued = compact_of(log, acquire(0, 1, "a", wait_ms=9_000, of=other))
    released = compact_of(log, (int(Op.RELEASE), 8, "b", first + 2))
    handed_on = compact_of(log, (int(Op.RELEASE), 8, "a", first + 1))
    after_an_event = compact_of(log, acquire(1, 1, "c", of=other))
    two_counts = compact_of(log, acquire(3, 1, "d"), acquire(2, 1, "e", of=other))

    assert (granted, released) == ((first, 0), (first + 2, 0))
    assert [again, refused, queued, handed_on, two_counts] == [None] * 5
    assert after_an_event == (first + 3, 1)


def test_compact_results_are_small() -> None:
    """A thousand grants take a few bytes, and not twenty each."""
    log = Log()
    session = log.open()
    log.entry(
        ("", "a:1", *((int(Op.ACQUIRE), 7, session, n, 1, f"r{n}", "o", 5_000, 0, None) for n in range(1_000)))
    )  # fmt: skip

    size = len(encode_results(log.last))

    assert (size < 20, len(pack_own(log.last.answers)) > 9_000) == (True, True)
