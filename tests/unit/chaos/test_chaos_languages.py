"""The clients of the four languages in a chaos run: which take part, and the check that they did."""

from chaos import languages
from tests.unit.chaos.test_chaos import held
from tests.verification.linearizability import operations


def test_a_language_without_enough_grants_fails_the_run():
    holders = ["go.0", "go.1", "go.0", "java.0", "w0.exclusive0"]
    events = [event for at, who in enumerate(holders, 1) for event in held(who, at, at, at + 1)]

    check = languages.check(operations(events), ["go", "java"])

    assert (check.says, check.problems) == ("go 3, java 1", ["only java 1, of at least 3"])


def test_a_language_whose_tools_are_missing_is_named_and_left_out(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr("sys.prefix", str(tmp_path))
    monkeypatch.delenv("RAFTLOCK_TEST_STRICT", raising=False)

    languages.build(tmp_path)

    assert list(languages.built(tmp_path)) == ["python"]
    assert "left out: the go client: Go is not installed" in capsys.readouterr().out
