"""The load of locks that are held for a while: what it asks for, and its books against a real cluster's."""

import itertools
import json
import random
from pathlib import Path
from typing import Any

import pytest

from bench import turnover
from bench.__main__ import main
from bench.open_loop import OpenTally
from bench.turnover import Held, Holder
from raftlock_wire.messages import Op
from raftlock_wire.status import Status


async def test_new_names_come_and_locks_of_any_age_go(monkeypatch: pytest.MonkeyPatch) -> None:
    """The table stays at its size, but for what is in flight."""
    frames: list[list[Any]] = []
    holder, tokens = Holder(Held(100, ttl_s=9), 4, OpenTally()), itertools.count(1)
    monkeypatch.setattr(holder, "send", frames.append)
    monkeypatch.setattr(turnover, "random", random.Random(1))
    table, names, ages, sizes = {}, [], [], []

    holder.eager = True
    holder.go_on()
    for _ in range(1_000):
        answers = []
        for request, token in zip(frames.pop(), tokens, strict=False):
            if request[0] == Op.ACQUIRE:
                assert request[7] == 9_000
                table[request[5]] = token
                names.append(request[5])
            else:
                assert table.pop(request[2]) == request[3]
                ages.append(token - request[3])
            answers.append((request[1], Status.OK, True, 0, token))
        holder.answered(answers)
        sizes.append(len(table))

    assert len(set(names)) == len(names)
    assert 100 <= min(sizes[25:]) <= max(sizes) <= 104
    assert min(ages) < 20 < 600 < max(ages)


@pytest.mark.e2e
@pytest.mark.parametrize("more", [[], ["--rate", "500"]], ids=["closed", "open"])
def test_the_cluster_must_hold_what_the_load_believes(
    more: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A load that forgets its seventh lock has that one error, and no other."""
    keep, file = Held.keep, tmp_path / "turnover.json"
    monkeypatch.setattr(Held, "keep", lambda held, n, token: n == 7 or keep(held, n, token))
    # A stall of the machine is no reason for an election.
    monkeypatch.setenv("RAFTLOCK_ELECTION_MIN_MS", "1500")
    monkeypatch.setenv("RAFTLOCK_ELECTION_MAX_MS", "3000")

    code = main(["turnover", "--locks", "3000", "--seconds", "0.2", "--json", str(file), *more])

    assert (code, json.loads(file.read_text())["results"]["errors"]) == (1, {"left over": 1})


def test_leases_must_outlast_the_run() -> None:
    """Their releases would be refused."""
    with pytest.raises(SystemExit, match="--ttl 30 must outlast"):
        main(["turnover", "--ttl", "30"])
