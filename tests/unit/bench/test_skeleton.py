"""The skeleton is a floor only if it pays what a node must: a sync on a majority before each answer."""

import asyncio
import os
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from bench import goals
from bench.__main__ import main
from bench.ratios import figure
from bench.skeleton import COUNT_SIZE, Leader, Log, ToFollower, follow

WITHOUT = Path(__file__).parents[3] / "bench/results/compare.json"


@pytest.fixture
def happened() -> list[Any]:
    """Return what was synced and sent, in order."""
    return []


@pytest.fixture
def log(tmp_path: Path, happened: list[Any], monkeypatch: pytest.MonkeyPatch) -> Iterator[Log]:
    """Give a log of eight bytes, whose syncs note what the file has."""
    path = tmp_path / "log"
    monkeypatch.setattr(os, "fdatasync", lambda _: happened.append(path.read_bytes().strip(b"\0")))
    with path.open("wb") as file:
        yield Log(file, 8)


async def test_an_answer_waits_for_the_leaders_sync_and_a_followers(
    log: Log, happened: list[Any]
) -> None:
    """Also where the follower's counts come a byte at a time, and the first is short of the batch."""
    leader = Leader(log)
    leader.followers = [Mock(write=lambda data: happened.append(("sent", data)))] * 2
    link = ToFollower(leader)

    leader.take(b"ab", lambda: happened.append("first answer"))
    leader.take(b"c", lambda: happened.append("second answer"))
    await asyncio.sleep(0)
    for count in 2, 3:
        happened.append(count)
        for byte in count.to_bytes(COUNT_SIZE):
            link.data_received(bytes([byte]))

    sent = ("sent", b"abc")
    assert happened == [sent, sent, b"abc", 2, 3, "first answer", "second answer"]


def test_a_follower_counts_what_it_has_synced(log: Log, happened: list[Any]) -> None:
    """The count goes on where the file begins anew."""
    link = Mock(socket.socket, sendall=lambda count: happened.append(int.from_bytes(count)))
    link.recv.side_effect = [b"abcdefgh", b"ij", b""]

    follow(log, link)

    assert happened == [b"abcdefgh", 8, b"ijcdefgh", 10]


@pytest.mark.parametrize(
    ("errors", "rows"),
    [
        ({}, ["op/s >= 40,000 20,000 45,000 met", "x Redis AOF-always >= 1 0.4 0.9 not met"]),
        (
            {"connection lost": 1},
            [
                "op/s >= 40,000 20,000 - not met: a round failed",
                "x Redis AOF-always >= 1 0.4 - not met: a round failed",
            ],
        ),
    ],
)
def test_the_skeleton_is_held_to_the_goals_that_it_was_measured_for(
    errors: dict[str, int], rows: list[str]
) -> None:
    """By its own rate, ratios and errors; raftlock's handovers are not taken for its own."""
    rates = {"raftlock": 20_000.0, "redis": 50_000.0, "skeleton": 45_000.0}
    results = {
        "closed_1000": figure("closed_1000", rates),
        "latency": {"closed_1000": dict.fromkeys(rates, {"errors": errors, "token_errors": 0})},  # noqa: RUF024 - only read
        "contended": figure("contended", {"raftlock": 900.0, "etcd": 100.0}),
    }

    _, *printed = goals.beside_skeleton([{"command": "compare", "results": results}]).splitlines()

    assert [" ".join(line.split()[1:]) for line in printed] == rows


@pytest.mark.parametrize(
    ("arguments", "code", "advice"),
    [
        (["goals", str(WITHOUT)], 1, "run compare with --skeleton"),
        (["compare", "--workloads", "contended", "--peers", "pysyncobj"], 2, "one of pipelined"),
    ],
    ids=["goals", "compare"],
)
def test_where_the_skeleton_would_have_no_figure_a_command_says_what_it_needs(
    arguments: list[str], code: int, advice: str, capsys: pytest.CaptureFixture[str]
) -> None:
    """It prints no empty table, and measures nothing first."""
    assert (main([*arguments, "--skeleton"]), advice in capsys.readouterr().err) == (code, True)
