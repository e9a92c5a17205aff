"""What an object keeps, counted in items of its collections: no allocator makes them more or less."""

import gc
from array import array
from collections import Counter, deque
from enum import Enum
from types import FunctionType, ModuleType

COLLECTIONS = (dict, list, tuple, set, frozenset, deque, array, bytearray)
SHARED = (type, ModuleType, Enum)


def census(root: object, *, without: tuple[type, ...] = ()) -> Counter[str]:
    """Return how many items can be reached from `root`, by the class of ours that is nearest above them."""
    found: Counter[str] = Counter()
    seen, unseen = set(), deque([(root, "")])
    while unseen:
        one, owner = unseen.popleft()
        if id(one) in seen or isinstance(one, SHARED + without):
            continue
        seen.add(id(one))
        if isinstance(one, COLLECTIONS):
            found[owner] += len(one)
        elif type(one).__module__.startswith("raftlock"):
            owner = type(one).__name__
            found[owner] += 1
        # Through a function's globals everything can be reached.
        kept = (one.__closure__ or ()) if isinstance(one, FunctionType) else gc.get_referents(one)
        unseen.extend((each, owner) for each in kept)
    return found
