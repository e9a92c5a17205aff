"""A bench that waits in vain says for what, in one line."""

import asyncio

import pytest

from bench import turnover
from bench.__main__ import main
from bench.waiting import within
from tests.unit.server.simulated import run


@pytest.mark.parametrize(
    ("fill_s", "said"), [(5, "5 s in vain for the fill"), (20, "10 s in vain for an answer")]
)
def test_the_limit_that_ran_out_is_named(
    fill_s: int, said: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Also where one lies within another."""

    async def wait() -> None:
        async with within(fill_s, "the fill"), within(10, "an answer"):
            await asyncio.sleep(60)

    monkeypatch.setattr(turnover, "run", lambda _: run(wait))

    assert (main(["turnover"]), capsys.readouterr().err) == (1, f"turnover: waited {said}\n")
