"""The loads of `bench primitives` do what their rows say, on the real rules."""

import pytest

from bench.comparison import primitives
from bench.loads.claims import EXCLUSIVE, SHARED, connected
from bench.report.results import BenchError


async def test_each_kind_is_measured_beside_the_holders_that_its_row_names(lock_service):
    endpoints, client = [lock_service.endpoint], lock_service.client()

    await primitives.fill(endpoints, 1_200)
    rows = await primitives.claim_costs(endpoints, holders=1_200, rounds=1, seconds=0.001)

    found = [
        client.describe(name_of(kind), entries_max=1)
        for kind in primitives.KINDS
        for name_of in (primitives.few_name, primitives.crowded_name)
    ]
    assert [(one.holders[0].claim.kind, one.holder_count) for one in found] == [
        ("shared", 10), ("shared", 1_200), ("semaphore", 10), ("semaphore", 1_200),
    ]  # fmt: skip
    assert [row["target"] for row in rows] == [2, 2, 2, 2, 8]


async def test_the_readers_that_are_counted_hold_the_lock(lock_service, monkeypatch):
    monkeypatch.setattr(primitives, "longest_stall_ms", lambda _: 0.0)

    found = await primitives.let_readers_in([lock_service.endpoint], 1_100)

    holders = lock_service.client().describe("document").holders
    assert found["let_in"] == sum(not holder.offer for holder in holders) == 1_100


async def test_a_refused_acquire_is_not_measured(lock_service):
    async with connected(lock_service.endpoint) as connection:
        await connection.acquire([[("r", *SHARED)]])
        with pytest.raises(BenchError, match="ACQUIRE got HELD"):
            await connection.acquire([[("r", *EXCLUSIVE)]])
