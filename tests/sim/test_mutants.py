"""Planted bugs: each still fits the production code, goes in and out without a trace, and some are caught right here."""

import math

import pytest

from raftlock.raft import quorum
from tests.verification.mutants import (
    answer_bugs,
    claim_bugs,
    client_bugs,
    derived_bugs,
    disk_bugs,
    gateway_bugs,
    key_bugs,
    lease_bugs,
    member_bugs,
    raft_bugs,
    shard_bugs,
    table_bugs,
    version_bugs,
)
from tests.verification.mutants.__main__ import main
from tests.verification.mutants.bugs import BUGS, share
from tests.verification.mutants.directed import play
from tests.verification.mutants.hunt import hunt
from tests.verification.mutants.planting import DoesNotApply, Edit, Mutant, codes, planted

QUORUM = "raftlock.raft.quorum:majority"
GENEROUS = Mutant(
    name="half is enough",
    breaks="two majorities need not meet",
    edits=(Edit(QUORUM, "len(voters) // 2 + 1", "len(voters) // 2"),),
)


def test_every_planted_bug_applies_and_has_a_unique_name() -> None:
    """No patch is left behind by a change of the code that it patches, and the table has a line for each bug."""
    modules = (
        lease_bugs,
        table_bugs,
        client_bugs,
        raft_bugs,
        member_bugs,
        disk_bugs,
        version_bugs,
        answer_bugs,
        claim_bugs,
        key_bugs,
        shard_bugs,
        derived_bugs,
        gateway_bugs,
    )
    names = [mutant.name for module in modules for mutant in module.BUGS]

    fitting = [name for name in names if codes(BUGS[name])]

    assert (fitting, sorted(set(names)), len(names) >= 45) == (names, sorted(names), True)


def test_bug_is_patched_into_and_out_of_every_importing_module() -> None:
    """The function keeps its identity, so who holds it has the bug too, for as long as it is planted."""
    held_elsewhere = quorum.majority
    four = frozenset({1, 2, 3, 4})
    with planted(GENEROUS):
        during = held_elsewhere(four)

    assert (during, held_elsewhere(four), quorum.majority is held_elsewhere) == (2, 3, True)


def test_bug_is_removed_when_the_run_fails() -> None:
    """What is raised with a bug planted does not leave it there."""
    with pytest.raises(RuntimeError), planted(GENEROUS):
        raise RuntimeError

    assert quorum.majority(frozenset({1, 2, 3, 4})) == 3


@pytest.mark.parametrize(
    ("where", "old", "why"),
    [
        (QUORUM, "len(voters) // 3", "0 times, not once"),
        (QUORUM, "voters", "3 times, not once"),
        ("raftlock.raft.quorum:minority", "x", "is not there"),
        ("raftlock.raft.quorums:majority", "x", "is not there"),
        ("raftlock.raft.quorum:VoteResult", "x", "is no function"),
        (QUORUM, "len(voters) // 2 + 1", "is no Python"),
    ],
)
def test_patch_that_does_not_apply_is_reported(where: str, old: str, why: str) -> None:
    """A bug that would be planted nowhere is an error, not a bug that nobody noticed."""
    with pytest.raises(DoesNotApply, match=why):
        codes(Mutant(name="n", breaks="b", edits=(Edit(where, old, "return return"),)))


def test_a_directed_test_that_is_not_there_is_an_error() -> None:
    """A renamed test is not a bug that nobody noticed."""
    with pytest.raises(DoesNotApply, match="cannot be run"):
        play("sim/test_directed.py::test_that_is_not_there")


@pytest.mark.parametrize("count", [1, 4, 30, len(BUGS) - 1, len(BUGS), 10_000])
def test_rotating_subsets_cover_every_bug(count: int) -> None:
    """Each is of at most so many bugs, spread over the table; behind the last part comes the first again."""
    names = list(BUGS)
    parts = math.ceil(len(names) / count)
    shares = [share(count, part) for part in range(parts)]

    places = [[names.index(name) for name in part] for part in shares]

    assert max(map(len, shares)) <= count
    assert places == [list(range(part, len(names), parts)) for part in range(parts)]
    assert share(count, parts) == shares[0]


@pytest.mark.slow
def test_undetected_bug_fails_the_run(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The table can say NOT CAUGHT, and the exit code with it."""
    same = Edit(QUORUM, "len(voters) // 2 + 1", "1 + len(voters) // 2")
    harmless = Mutant(
        name="none at all",
        breaks="nothing",
        edits=(same,),
        directed="sim/test_directed.py::test_bucket_is_the_crc32_of_the_name",
    )
    monkeypatch.setitem(BUGS, harmless.name, harmless)

    code = main(["--only", harmless.name])

    assert (code, "NOT CAUGHT" in capsys.readouterr().out) == (1, True)


def test_an_edit_that_only_crashes_on_a_missing_name_is_not_caught(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """After a renaming, an edit may still fit and then fail in every run, which says nothing about the checks."""
    edit = Edit(QUORUM, "len(voters) // 2 + 1", "len(members) // 2")
    monkeypatch.setitem(BUGS, "outdated", Mutant(name="outdated", breaks="b", edits=(edit,)))

    hunted = hunt("outdated", range(1))

    assert (hunted.by, "NameError" in hunted.error) == ("", True)


@pytest.mark.parametrize(
    "name",
    [
        "a renewal that re-arms nothing",
        "receipt taken from the start of a turn's wait",
        "a first renewal of an offer that is not logged",
        "a renewal answered by a round already in flight",
        "a renewal while an Expire of its lease is in flight",
        "a client without a margin",
        "a client that counts from the answer",
        "an offer entered without a renewal",
        "a vote sent before it is durable",
        "entries acknowledged before they are durable",
        "a record that is not synced",
        "a smaller n executed",
        "an unknown version skipped",
        "a check that accepts a token of another resource",
        "a list of a session answered without a quorum",
        "a reader that overtakes a writer",
        "a queue not served after a waiter leaves",
        "the smallest limit forgotten",
        "half of a grant released",
        "a false deadlock",
        "a change lost when a watch resumes",
        "a keep-alive that extends no key lease",
        "a cancelled Lock deletes a key that it did not create",
        "an abandoned acquire that is not cancelled",
        "a Redis lock extended by RENEW",
        "a held Redis lock's value changed",
    ],
)
@pytest.mark.slow
def test_a_planted_bug_is_caught(name: str) -> None:
    """Neither the simulator nor the directed tests are blind. (The command hunts all of them.)"""
    hunted = hunt(name, range(100))

    assert (hunted.error, hunted.by != "") == ("", True), hunted
