"""Delta debugging: reduces a failing fault schedule by leaving faults out."""

from collections.abc import Callable, Sequence


def shrink[Item](
    items: Sequence[Item], fails: Callable[[Sequence[Item]], bool], *, runs_max: int
) -> tuple[list[Item], int]:
    """Return a subset of `items` that still fails, and the number of calls to `fails`.

    This is Zeller's ddmin: remove halves, then quarters, down to single items, restarting after
    each success. No single item can be removed from the result, unless `runs_max` was reached.
    """
    kept = list(items)
    runs = 0
    parts = 2
    while kept and runs < runs_max:
        size = max(1, len(kept) // parts)
        for start in range(0, len(kept), size):
            if runs >= runs_max:
                break
            less = kept[:start] + kept[start + size :]
            runs += 1
            if fails(less):
                kept, parts = less, max(2, parts - 1)
                break
        else:
            if size == 1:
                break
            parts = min(len(kept), parts * 2)
    return kept, runs
