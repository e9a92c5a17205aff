"""The simulator's check of pages: it must bear short pages and changes between them, and nothing else."""

import pytest

from raftlock.locks import CLAIMS_SINCE
from raftlock_wire.messages import ListBy, Op
from tests.verification.checks.pages import PageChecks
from tests.verification.model import Model, State


def holding(names: str) -> State:
    """Return a state in which each letter is a lock."""
    model = Model(steps_max=500)
    model.command((Op.OPEN_SESSION, 1, bytes(16), 10_000), "", "host")
    for slot, name in enumerate(names):
        model.command((Op.ACQUIRE, 1, 1, slot, 1, name, "owner", 0, 0, None), "", "host")
    return model.state


def fits(checks: PageChecks, state: State, cursor: str, shown: str, following: str) -> bool:
    """Return whether a page of at most three locks passes."""
    request = (Op.LIST, 1, ListBy.PREFIX, "", cursor, 3, False)
    page = [state.get(name) or () for name in shown]
    return checks.fits(request, page, following, state)


@pytest.mark.parametrize(
    ("held", "shown", "following", "passes"),
    [
        pytest.param("ace", "ce", "", True, id="the rest"),
        pytest.param("ace", "", "more", True, id="an empty page that goes on"),
        pytest.param("ae", "e", "", True, id="one was released"),
        pytest.param("abce", "ce", "", True, id="a new one may lie before the cursor"),
        pytest.param("acde", "ce", "", False, id="but not within a page"),
        pytest.param("ace", "e", "", False, id="one is skipped"),
        pytest.param("ace", "ace", "", False, id="one is repeated"),
        pytest.param("ace", "c", "", False, id="it ends early"),
        pytest.param("ace", "ec", "", False, id="out of order"),
        pytest.param("acdef", "cdef", "", False, id="over the limit"),
    ],
)
def test_second_list_page_continues_after_the_first(
    held: str, shown: str, following: str, passes: bool
) -> None:
    """The first page showed a, of a, c and e."""
    checks = PageChecks()

    first = fits(checks, holding("ace"), "", "a", "cursor")

    assert (first, fits(checks, holding(held), "cursor", shown, following)) == (True, passes)


@pytest.mark.parametrize(
    ("shown", "passes"),
    [
        pytest.param([1, 2, 3], True, id="the rest"),
        pytest.param([2, 3], False, id="a holder is skipped"),
        pytest.param([0, 1, 2, 3], False, id="a holder is repeated"),
        pytest.param([1, 3, 2], False, id="the queue is out of order"),
        pytest.param([1, 2], False, id="it ends early"),
    ],
)
def test_second_describe_page_continues_after_the_first(shown: list[int], passes: bool) -> None:
    """Two readers hold, two writers wait, and the first page showed one reader."""
    model, checks = Model(steps_max=500), PageChecks()
    model.version = CLAIMS_SINCE
    model.command((Op.OPEN_SESSION, 1, bytes(16), 10_000), "", "host")
    for slot, limit in enumerate([0, 0, 1, 1]):
        terms = ((("r", 1, limit),), "owner", 0, 1_000, None, ())
        model.command((Op.ACQUIRE_CLAIMS, 1, 1, slot, 1, *terms), "", "host")
    infos = model.state.describe("r")[4]

    first = checks.describes((Op.DESCRIBE, 1, "r", "", 1, False), infos[:1], "cursor", infos)
    page = [infos[place] for place in shown]
    second = checks.describes((Op.DESCRIBE, 1, "r", "cursor", 9, False), page, "", infos)

    assert (first, second) == (True, passes)
