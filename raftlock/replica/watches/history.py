"""The latest transitions of all grants, from which a watch resumes.

Every node keeps them, also while it has no watch, because a client may come from a node that has
failed. They are kept encoded: that takes one call for each entry, and bounds their memory exactly.
"""

from bisect import bisect_left
from collections import deque
from collections.abc import Sequence
from itertools import chain

from msgspec import Raw
from msgspec.msgpack import Decoder, encode

from raftlock.locks import ClaimGrant, Grant
from raftlock.replica.watches.changes import ChangeBatch, encode_change
from raftlock.replica.watches.watcher import Watcher
from raftlock_wire import limits
from raftlock_wire.codec import array_header
from raftlock_wire.messages import Transition

type Transitions = Sequence[tuple[Transition, Grant]]

ENTRY_KEPT_SIZE = 128
"""What an entry takes beside its encoded transitions."""
REPLAY_WORK_MAX = 500
"""The work of one slice of a replay, in units of about a microsecond."""
_SEARCHED_A_UNIT = 1_024

_split = Decoder(list[list[tuple[Transition, Raw]]]).decode
_decode_grant = Decoder(Grant).decode
_decode_claim_grant = Decoder(ClaimGrant).decode
_GRANT_HEADER = array_header(len(Grant.__struct_fields__))


class History:
    """A ring of the entries that had transitions."""

    def __init__(self, applied_index: int) -> None:
        self._entries: deque[tuple[int, bytes]] = deque()
        self._size = 0
        self.first_index = applied_index + 1
        """No transition is missing from this entry on."""

    def add(self, index: int, slices: Sequence[Raw]) -> None:
        """Keep the encoded transitions of the latest entry, and forget the oldest ones."""
        # msgspec leaves spare room behind what it encodes, which a copy does not have.
        encoded = bytes(memoryview(encode(slices)))
        self._entries.append((index, encoded))
        self._size += len(encoded) + ENTRY_KEPT_SIZE
        while self._size > limits.WATCH_HISTORY_SIZE_MAX:
            index, encoded = self._entries.popleft()
            self._size -= len(encoded) + ENTRY_KEPT_SIZE
            self.first_index = index + 1

    def skip_to(self, index: int) -> None:
        """Forget everything, because the transitions up to this entry are not all known."""
        self._entries.clear()
        self._size = 0
        self.first_index = index + 1

    def replay(self, watcher: Watcher, parcel: ChangeBatch) -> bool:
        """Add a slice of the changes after a watcher's cursor. Return whether none is left."""
        entries, name = self._entries, watcher.request.name.encode()
        for at in range(bisect_left(entries, watcher.cursor[:1]), len(entries)):
            if parcel.work >= REPLAY_WORK_MAX:
                return False
            index, encoded = entries[at]
            parcel.work += 1 + len(encoded) // _SEARCHED_A_UNIT
            # Most entries do not hold the name, and a search is far cheaper than decoding.
            if name in encoded and not _replay_entry(watcher, index, encoded, parcel):
                return False
            watcher.cursor = (index + 1, 0)
        return True


def _replay_entry(watcher: Watcher, index: int, encoded: bytes, parcel: ChangeBatch) -> bool:
    """Add the changes of one entry. Return whether all of them fitted."""
    position = 0
    for transition, raw in chain.from_iterable(_split(encoded)):
        stored = bytes(raw)
        is_plain = stored.startswith(_GRANT_HEADER)
        grant = _decode_grant(stored) if is_plain else _decode_claim_grant(stored)
        for claim in grant.claims:
            position += 1
            parcel.work += 1
            if (index, position) > watcher.cursor and watcher.matches(claim.resource):
                if not parcel.room:
                    return False
                watcher.cursor = (index, position)
                parcel.add(encode_change(transition, grant, claim, watcher.cursor))
    return True
