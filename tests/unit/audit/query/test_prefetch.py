"""The next items are worked on while one is waited for, in order, and so many at one time."""

import threading

import pytest

from raftlock.audit.query.prefetch import Prefetch


def test_results_match_their_items() -> None:
    """In order, also when some are passed over."""
    ahead = Prefetch(lambda item: item * 10, range(20), width=3)

    assert [ahead.take(item) for item in (0, 1, 5, 6, 19)] == [0, 10, 50, 60, 190]
    ahead.close()


def test_concurrency_is_bounded() -> None:
    """Each waits until three are: one after the other they would wait for ever. A fourth never joins them."""
    together = threading.Barrier(3)
    counting, under_way, most = threading.Lock(), 0, 0

    def work(item: int) -> int:
        nonlocal under_way, most
        with counting:
            under_way += 1
            most = max(most, under_way)
        together.wait(30)
        with counting:
            under_way -= 1
        return item

    ahead = Prefetch(work, range(9), width=3)
    found = [ahead.take(item) for item in range(9)]
    ahead.close()

    assert (found, most) == (list(range(9)), 3)


def test_nothing_starts_before_the_first_result_is_requested() -> None:
    """Who only wants the items pays nothing. Then so many are begun, and no more until the next is taken."""
    begun = threading.Semaphore(0)
    ahead = Prefetch(lambda _: begun.release(), range(100), width=2)
    early = begun.acquire(timeout=0.1)
    ahead.take(0)
    first = [begun.acquire(timeout=30) for _ in range(3)]
    more = begun.acquire(timeout=0.1)
    ahead.close()

    assert (early, first, more) == (False, [True] * 3, False)


def test_an_error_comes_with_its_item() -> None:
    """What went wrong with a later item does not spoil those before it."""

    def work(item: int) -> int:
        if item == 2:
            raise LookupError("the third")
        return item

    ahead = Prefetch(work, range(4), width=4)

    assert [ahead.take(0), ahead.take(1)] == [0, 1]
    with pytest.raises(LookupError, match="the third"):
        ahead.take(2)
    assert ahead.take(3) == 3
    ahead.close()
