"""The clients of the four languages in a chaos run: which take part, and the check that they did."""

import contextlib
from types import SimpleNamespace

import pytest

from chaos import languages
from chaos.workloads.base import Records, Setting
from raftlock.client import LockLost
from tests.unit.chaos.test_chaos import held
from tests.verification.linearizability import operations


def test_a_language_without_enough_grants_fails_the_run(tmp_path):
    holders = ["go.0", "go.1", "go.0", "java.0", "w0.exclusive0"]
    events = [event for at, who in enumerate(holders, 1) for event in held(who, at, at, at + 1)]

    check = languages.check(Records(operations(events), [], tmp_path), ["go", "java"])

    assert check.problems == ["only java 1, of at least 3"]


@pytest.mark.parametrize("says_held", [False, True])
async def test_a_client_that_holds_on_beside_a_later_holder_fails_the_run(tmp_path, says_held):
    driver = SimpleNamespace(send=lambda *_, **__: 1, answer=lambda _: {"held": says_held})
    contender = languages.Contender("go.0", Setting([], tmp_path, "1", None, None), driver)
    name = languages.OWN[0]
    contender.register(name).write(8, 1)

    with contextlib.suppress(LockLost):
        await contender.increment(languages.DrivenLock(driver, 1, name, 7))

    assert len(languages.check(Records([], [], tmp_path), []).problems) == says_held


def test_a_language_whose_tools_are_missing_is_named_and_left_out(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("sys.prefix", str(tmp_path))
    monkeypatch.delenv("RAFTLOCK_TEST_STRICT", raising=False)

    languages.build(tmp_path)

    assert list(languages.built(tmp_path)) == ["python"]
    assert "left out: the go client: Go is not installed" in capsys.readouterr().out
