"""The ids of the sessions that have not ended, by nonce."""

from collections.abc import Iterator, MutableMapping
from itertools import chain
from zlib import crc32

BUCKETS = 256


class Nonces(MutableMapping[bytes, int]):
    """A mapping in several dicts: one dict of a million nonces would stall a node when it grows."""

    __slots__ = ("_count", "buckets")

    def __init__(self) -> None:
        self.buckets: list[dict[bytes, int]] = [{} for _ in range(BUCKETS)]
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self.buckets)

    def __getitem__(self, nonce: bytes) -> int:
        return self.buckets[crc32(nonce) % BUCKETS][nonce]

    def __setitem__(self, nonce: bytes, session_id: int) -> None:
        bucket = self.buckets[crc32(nonce) % BUCKETS]
        self._count += nonce not in bucket
        bucket[nonce] = session_id

    def __delitem__(self, nonce: bytes) -> None:
        del self.buckets[crc32(nonce) % BUCKETS][nonce]
        self._count -= 1
