"""`bench page` publishes only a complete set of results, and its turnover trusts no peer."""

from pathlib import Path

import pytest

from bench.__main__ import main, parse
from bench.commands import page
from bench.commands.turnover import miscounted
from bench.comparison import turnover
from bench.harness.servers import Refused
from bench.loads.turnover import HeldLocks
from bench.report.results import BenchError


@pytest.mark.parametrize("part", page.PARTS)
def test_the_arguments_of_each_part_are_valid(part):
    full, smaller = page.PARTS[part]

    assert parse(f"{full} {smaller}".split()).command == parse(full.split()).command


def test_a_failed_part_loses_its_old_result_and_can_be_repeated_alone(monkeypatch, tmp_path):
    ran, failing = [], {"failover"}

    def python(module, *arguments):
        ran.append(arguments[0] if arguments else module)
        if "--json" in arguments:
            Path(arguments[-1]).write_text("new")
        return int(ran[-1] in failing)

    monkeypatch.setattr(page, "python", python)
    monkeypatch.setattr(page, "RESULTS", tmp_path)
    (tmp_path / "failover.json").write_text("old")

    assert main(["page"]) == 1
    assert ran == ["compare", "interfaces", "failover", "turnover", "turnover"]
    assert not (tmp_path / "failover.json").exists()

    ran.clear()
    failing.clear()
    assert main(["page", "failover"]) == 0
    assert ran == ["failover", "plot", "docs.generate"]
    assert {file.stem for file in tmp_path.iterdir()} == set(page.PARTS)


class Forgetful:
    """A table that answers every fill, but keeps nothing."""

    fill_batch = 4

    async def fill(self, names):
        return 1

    async def acquire(self, name):
        return 1

    async def release(self, name, token):
        raise Refused("not held")

    async def count(self):
        return 0


async def test_a_peer_that_loses_locks_is_noticed():
    held = HeldLocks(10, ttl_s=60)

    with pytest.raises(BenchError, match="expected 10, found 0"):
        await turnover.fill([Forgetful()], held)
    assert (miscounted(held, 7), miscounted(held, 12)) == ({"missing": 3}, {"left over": 2})

    tally, _ = await turnover.turn_over([Forgetful()], held, 60)
    assert list(tally.statuses) == ["not held"]
