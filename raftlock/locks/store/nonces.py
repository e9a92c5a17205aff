"""A large mapping by nonce."""

from collections.abc import Iterator, MutableMapping
from itertools import chain
from typing import Any
from zlib import crc32

BUCKETS = 256


class Nonces[V](MutableMapping[bytes, V]):
    """A mapping in several dicts: one dict of a million nonces would stall a node when it grows."""

    __slots__ = ("_count", "buckets")

    def __init__(self) -> None:
        self.buckets: list[dict[bytes, V]] = [{} for _ in range(BUCKETS)]
        self._count = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self.buckets)

    def __getitem__(self, nonce: bytes) -> V:
        return self.buckets[crc32(nonce) % BUCKETS][nonce]

    def get(self, nonce: bytes, default: Any = None) -> Any:
        """Return the value or `default`, without the cost of the inherited KeyError."""
        return self.buckets[crc32(nonce) % BUCKETS].get(nonce, default)

    def __setitem__(self, nonce: bytes, value: V) -> None:
        bucket = self.buckets[crc32(nonce) % BUCKETS]
        self._count += nonce not in bucket
        bucket[nonce] = value

    def __delitem__(self, nonce: bytes) -> None:
        del self.buckets[crc32(nonce) % BUCKETS][nonce]
        self._count -= 1
