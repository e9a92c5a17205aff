"""What the loads on peers say of a system whose behaviour is known, in simulated time."""

import asyncio
from types import SimpleNamespace
from typing import cast

import pytest

from bench import singles_on_peers
from bench.open_loop import OpenLoop, OpenTally
from bench.peers import calls, many_leases
from bench.peers.base import Peer
from bench.peers.calls import Refused
from tests.unit.server.simulated import run


def now() -> float:
    """Return the simulated time."""
    return asyncio.get_running_loop().time()


@pytest.fixture(autouse=True)
def simulated_clocks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the loads read the loop's clock."""
    clocks = SimpleNamespace(monotonic=now, perf_counter=now, process_time=lambda: 0.0)
    for module in ("open_loop", "peers.base", "peers.calls", "peers.many_leases"):
        monkeypatch.setattr(f"bench.{module}.time", clocks)


class Known:
    """Each call takes `call_s`. It forgets lock 0 at a renewal, and ends so many leases a second."""

    def __init__(self, call_s: float, *, ends_per_second: float = 1.0) -> None:
        self._call_s, self._ends_per_second = call_s, ends_per_second
        self.deadlines: dict[int, float] = {}
        self.held: set[str] = set()

    async def take(self, numbers: range, ttl_s: float) -> None:
        self.deadlines |= dict.fromkeys(numbers, now() + ttl_s)
        await asyncio.sleep(self._call_s)

    async def renew(self, numbers: range) -> int:
        await asyncio.sleep(self._call_s)
        return len(numbers) - (0 in numbers)

    async def count(self) -> int:
        ended = (now() - max(self.deadlines.values())) * self._ends_per_second
        return max(0, len(self.deadlines) - round(ended))

    async def acquire(self, name: str) -> int:
        await asyncio.sleep(self._call_s)
        self.held.add(name)
        return 1

    async def release(self, name: str, grant: int) -> None:
        await asyncio.sleep(self._call_s)
        raise Refused(f"no {grant}" if name in self.held else "never held")

    async def is_held(self, name: str, *, stale: bool) -> bool:
        await asyncio.sleep(self._call_s)
        return name in self.held and not stale

    async def close(self) -> None:
        pass


@pytest.mark.parametrize(("most", "leases"), [(1_000_000, 4_000), (2_500, 2_500)])
def test_a_fill_ends_with_its_time_or_its_number(most: int, leases: int) -> None:
    """Two connections, a batch a second each, for a second and a half: no number twice."""
    peer = Known(1.0)

    counted = run(lambda: many_leases.fill([peer, peer], most, 1.5, lambda: 9.0))

    assert (counted, sorted(peer.deadlines)) == (leases, list(range(leases)))


def test_only_leases_that_were_kept_count_as_renewed() -> None:
    """Two batches by turns, one a second, and the first lacks a lease each time."""
    found = run(lambda: many_leases.renew([Known(1.0)], most=1_500, fill_s=9, seconds=3.5))

    assert (found["renewals_per_second"], found["errors"]) == (round(2_998 / 4), {"not held": 2})


@pytest.mark.parametrize(("rate", "late_ms", "left"), [(250, 8_000, 0), (10, None, 1_400)])
def test_an_expiry_is_as_late_as_its_last_lease(rate: int, late_ms: int | None, left: int) -> None:
    """After a minute it says how many are left instead. What others felt afterwards is left out."""

    async def others(seconds: float, tally: OpenTally) -> None:
        for _ in range(round(seconds)):
            await asyncio.sleep(0.5)
            tally.intended.append(now())
            tally.latencies.append(0.01)
            await asyncio.sleep(0.5)

    peer = Known(1.0, ends_per_second=rate)

    found = run(lambda: many_leases.expiry([peer], others, most=2_000, fill_s=9))

    assert (found["last_late_ms"], found["left"], found["others_meanwhile"]["count"]) == (
        pytest.approx(late_ms, abs=101),
        pytest.approx(left, abs=1),
        (late_ms or 60_000) // 1_000,
    )


def test_an_open_loop_of_calls_times_what_was_done_and_counts_what_was_refused() -> None:
    """Each slot acquires and then releases, which this system refuses."""
    tally = OpenTally()

    run(lambda: calls.open_loop_of_calls([Known(0.05)], rate=100, seconds=2.995, tally=tally))

    assert (list(tally.latencies), tally.statuses) == (
        pytest.approx([0.05] * calls.SLOTS, abs=0.002),
        {"no 1": 300 - calls.SLOTS},
    )


def test_a_wrong_read_is_no_operation() -> None:
    """This system's stale reads know of no lock, and every second name is held."""
    peer = Known(1 / 64)

    found = run(lambda: calls.reads(peer, [peer], depth=2, seconds=1.0))

    assert [(one["operations_per_second"], one["errors"]) for one in found.values()] == [
        (128, {}),
        # Errors count from the start: 64 a second for a second and a half, less one that is answered as it ends.
        (64, {"wrong": 95}),
    ]


def test_an_open_loop_ends_when_it_is_enough_and_leaves_nothing_out() -> None:
    """As the others of a mass expiry do: what was due until then is sent and answered."""
    tally = OpenTally()

    async def main() -> None:
        began = now()
        loop = OpenLoop([calls.PacedCaller(Known(0.05), tally)], tally, 100)
        await loop.run(60, enough=lambda: now() > began + 0.995)

    run(main)

    assert (tally.sent, len(tally.latencies) + sum(tally.statuses.values())) == (100, 100)


@pytest.mark.parametrize(("call_s", "backlog"), [(0.5, 0), (2.0, calls.SLOTS // 2)])
def test_a_backlog_counts_although_it_was_worked_off(call_s: float, backlog: int) -> None:
    """A second fills all slots, and half as many come after it. In the end all were sent, by a slow system too."""
    tally = OpenTally()

    run(lambda: calls.open_loop_of_calls([Known(call_s)], rate=calls.SLOTS, seconds=1.4999, tally=tally))  # fmt: skip

    assert (tally.backlog_max, tally.sent) == (backlog, calls.SLOTS * 3 // 2)


def test_a_peer_without_leases_is_not_even_started() -> None:
    """It is left out, with the reason."""
    found = singles_on_peers.measure("renew", cast("Peer", SimpleNamespace(name="plain")))

    assert found == {"left_out": "its locks have no leases of their own"}


def test_what_was_sent_and_never_answered_is_an_error() -> None:
    """It has no latency, and is in no backlog: a server that dropped requests would seem faultless."""
    tally = OpenTally()

    async def main() -> None:
        silent = calls.PacedCaller(Known(3_600), tally)
        await OpenLoop([calls.PacedCaller(Known(0.05), tally), silent], tally, 100).run(0.995)
        for call in silent.calls:
            call.cancel()

    run(main)

    assert (len(tally.latencies), tally.backlog_max) == (50, 0)
    assert tally.statuses == {"not answered": 50}
