"""What clients saw in a simulated run, and histories that no order of grants and ends explains."""

import pytest

from tests.verification.checks.history import History, Op
from tests.verification.checks.invariants import Violation


def history(*ops: tuple[str, int, int, int, str]) -> History:
    """Return a history of one lock: (kind, token, called, returned, result)."""
    found = History()
    for client, (kind, token, called_us, returned_us, result) in enumerate(ops):
        found.add(Op(client, kind, "r", token, called_us, returned_us, result))
    return found


HELD = ("acquire", 7, 0, 10, "OK")


@pytest.mark.parametrize(
    "ops",
    [
        # The release of unknown outcome may have its effect between the two looks, or never.
        [HELD, ("release", 7, 20, 20, ""), ("check", 7, 30, 40, "OK"), ("check", 7, 50, 60, "NOT_HELD")],
        [HELD, ("release", 7, 20, 90, "OK"), ("check", 7, 30, 40, "OK"), ("acquire", 8, 50, 60, "OK")],
        [HELD, ("lost", 7, 50, 50, "expired"), ("acquire", 8, 20, 60, "OK")],
        # An acquire that nobody heard of had it meanwhile.
        [HELD, ("release", 7, 20, 30, "OK"), ("check", 9, 40, 50, "OK"), ("acquire", 11, 60, 70, "OK")],
    ],
    ids=["unknown", "while it is released", "at the deadline", "unheard"],
)  # fmt: skip
def test_linearizable_history_passes(ops: list[tuple[str, int, int, int, str]]) -> None:
    """Operations that overlap may have happened either way."""
    history(*ops).check()


@pytest.mark.parametrize(
    ("ops", "problem"),
    [
        ([HELD, ("lost", 7, 50, 50, "expired"), ("acquire", 8, 20, 40, "OK")], "r has no order"),
        ([HELD, ("acquire", 7, 20, 30, "OK")], "token 7 was given"),
        # Held, not held, held again: each look alone would do.
        (
            [HELD, ("release", 7, 20, 20, ""), ("check", 7, 30, 40, "NOT_HELD"), ("check", 7, 50, 60, "OK")],
            "r has no order",
        ),
        # The second one's token was shown before the first one's release.
        (
            [HELD, ("check", 8, 20, 30, "OK"), ("check", 7, 40, 50, "OK"), ("acquire", 8, 15, 90, "OK")],
            "r has no order",
        ),
    ],
    ids=["two holders", "one token twice", "back again", "before its time"],
)  # fmt: skip
def test_non_linearizable_history_is_a_violation(
    ops: list[tuple[str, int, int, int, str]], problem: str
) -> None:
    """The run fails, and says which lock it was."""
    with pytest.raises(Violation, match=problem):
        history(*ops).check()
