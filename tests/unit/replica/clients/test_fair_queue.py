"""The fair queue: each line in its own order, each line its share (deficit round robin)."""

from collections import defaultdict

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftlock.replica.clients.fair_queue import FairQueue
from tests.properties import examples

SHARE = 10
type Costs = dict[str, list[int]]
costs_of_lines = st.dictionaries(
    st.sampled_from("abcdef"), st.lists(st.integers(1, 35), min_size=1, max_size=30), min_size=1
)


def filled(lines: Costs) -> FairQueue[str, tuple[int, int]]:
    """Return a queue that holds (number, cost) of each line."""
    queue: FairQueue[str, tuple[int, int]] = FairQueue()
    for source, costs in lines.items():
        for number, cost in enumerate(costs):
            queue.add(source, (number, cost), SHARE)
    return queue


def taken(queue: FairQueue[str, tuple[int, int]]) -> list[tuple[str, int, int]]:
    """Take everything out, and pay for it. Return (line, number, cost)."""
    found = []
    while queue:
        source, (number, cost) = queue.take(SHARE)
        queue.charge(source, cost)
        found.append((source, number, cost))
    return found


@settings(max_examples=examples(200))
@given(lines=costs_of_lines)
def test_each_item_is_dequeued_once_in_per_source_order(lines: Costs) -> None:
    """Nothing is lost, doubled or overtaken by what came later on the same connection."""
    found: dict[str, list[tuple[int, int]]] = defaultdict(list)
    for source, number, cost in taken(filled(lines)):
        found[source].append((number, cost))

    assert found == {source: list(enumerate(costs)) for source, costs in lines.items()}


@settings(max_examples=examples(200))
@given(lines=costs_of_lines)
def test_no_source_leads_by_more_than_a_quantum_and_an_item(lines: Costs) -> None:
    """While two lines both have something, the work done for them differs by one share and one item at most."""
    order = taken(filled(lines))
    ends = {
        source: max(i for i, (of, _, _) in enumerate(order) if of == source) for source in lines
    }
    done = dict.fromkeys(lines, 0)
    for position, (source, _, cost) in enumerate(order):
        done[source] += cost
        there = [done[of] for of in lines if ends[of] > position]
        if len(there) > 1:
            assert max(there) - min(there) <= SHARE + 2 * 35


def test_small_item_waits_one_quantum_per_other_source() -> None:
    """However much a neighbour has sent before."""
    queue = filled({"flood": [1] * 1_000})
    queue.add("one", (0, 1), SHARE)

    assert [source for source, _, _ in taken(queue)].index("one") == SHARE


def test_large_item_is_charged_before_the_next_one() -> None:
    """A line with items of five shares gets one of them while a line of small ones gets five shares of those."""
    queue = filled({"big": [5 * SHARE] * 2, "small": [1] * 200})
    order = [source for source, _, _ in taken(queue)]
    first, second = (i for i, source in enumerate(order) if source == "big")

    assert (first, second - first - 1) == (0, 5 * SHARE)


def test_emptied_source_has_no_deficit() -> None:
    """Who asks for one thing at a time never waits for what it asked before."""
    queue = filled({"seldom": [100 * SHARE]})
    order = [queue.take(SHARE)[0]]
    queue.charge("seldom", 100 * SHARE)
    queue.add("seldom", (1, 1), SHARE)
    queue.add("other", (0, 1), SHARE)
    order += [source for source, _, _ in taken(queue)]

    assert order == ["seldom", "seldom", "other"]


def test_source_can_be_dropped() -> None:
    """A connection is gone: its items are given back, the others stay, and so does who is next."""
    queue = filled({"a": [1], "b": [1, 2], "c": [1]})
    dropped = queue.drop("b"), queue.drop("b"), queue.drop("nobody")

    assert (dropped, len(queue), queue.heads(), [s for s, _, _ in taken(queue)]) == (
        ([(0, 1), (1, 2)], [], []),
        2,
        [(0, 1), (0, 1)],
        ["a", "c"],
    )


def test_nothing_can_be_taken_out_of_an_empty_queue() -> None:
    """It is asked with `len` before."""
    with pytest.raises(IndexError):
        filled({}).take(SHARE)


@settings(max_examples=examples(200))
@given(lines=costs_of_lines, dropped=st.sets(st.sampled_from("abcdef")), data=st.data())
def test_dropped_items_do_not_affect_the_order(
    lines: Costs, dropped: set[str], data: st.DataObject
) -> None:
    """Dropping a connection's queued requests leaves the queue as if they had never come, even if it sends again.

    A lost follower drops thousands of connections at once, so a drop must also be cheap, or the leader stalls and loses
    its leadership.
    """
    queue = filled(lines)
    for _ in range(data.draw(st.integers(0, len(queue) - 1))):
        queue.charge(queue.take(SHARE)[0], 7)
    for source in dropped:
        queue.drop(source)
    left = {source for source, _, _ in taken(queue)}
    queue.add("a", (99, 1), SHARE)

    assert (left & dropped, queue.heads(), taken(queue), len(queue)) == (
        set(),
        [(99, 1)],
        [("a", 99, 1)],
        0,
    )
