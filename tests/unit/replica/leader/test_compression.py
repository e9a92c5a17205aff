"""Compressed entries: who is sent them, whose requests they may hold, and which are refused."""

import itertools
import random
import tracemalloc
from compression import zstd

import pytest

from raftlock.raft import AppendEntries, TimeoutNow
from raftlock.replica import peer_messages
from raftlock.replica.access.authorization import Access, Rule
from raftlock.replica.peer_messages import COMPRESS_SIZE_MAX, COMPRESSED, COMPRESSED_SINCE
from raftlock_wire.codec import pack
from raftlock_wire.entry import Entry, EntryKind
from raftlock_wire.errors import BadFrame
from raftlock_wire.link import Sender
from tests.unit.replica.clients.test_links import ANN, BOB, Link
from tests.unit.replica.kit import RELEASE, Nodes

STRANGER = Sender("stranger", "10.0.0.3:3")


@pytest.fixture
def nodes():
    nodes = Nodes()
    nodes.lead()
    for replica, peer in itertools.permutations(nodes.replicas.values(), 2):
        replica.link_made(peer.config.node_id, COMPRESSED_SINCE)
    return nodes


def log_releases(nodes, senders):
    """Log one entry with a release for each sender. Return the compressed frames, by follower."""
    link = Link(nodes, nodes.leader(), trusted=True)
    nodes.peer_frames.clear()
    link.ask(*[(sender, RELEASE, f"order:{n}", 1) for n, sender in enumerate(senders)])
    return compressed_frames(nodes)


def compressed_frames(nodes):
    return {to: payload for _, to, payload in nodes.peer_frames if payload[1] == COMPRESSED}


def have_same_log(nodes):
    return all(nodes.logged(node) == nodes.logged() for node in nodes.replicas)


def test_large_entry_is_compressed_once_and_stored_as_it_was(nodes):
    first, second = log_releases(nodes, [ANN, BOB] * 10).values()

    assert first is second
    assert len(first) < len(nodes.logged()[-1]) / 2
    assert have_same_log(nodes)


def test_small_entry_is_not_compressed(nodes):
    assert log_releases(nodes, [ANN, BOB] * 3) == {}


@pytest.mark.parametrize("says_hello", [True, False])
def test_member_that_may_be_rolled_back_gets_plain_entries(nodes, says_hello):
    """An older member's link can open before the turn's frames are sent, so no hello means no."""
    leader, old = nodes.leader(), nodes.follower()
    nodes.replicas[leader].link_lost(old)
    if says_hello:
        nodes.replicas[leader].link_made(old, COMPRESSED_SINCE - 1)

    assert log_releases(nodes, [ANN, BOB] * 10).keys() == nodes.replicas.keys() - {leader, old}
    assert have_same_log(nodes)


def test_late_member_gets_plain_entries(nodes):
    """The leader no longer knows who sent an applied entry."""
    late = nodes.follower()
    nodes.cut.add((nodes.leader(), late))
    log_releases(nodes, [ANN, BOB] * 10)
    assert not have_same_log(nodes)
    nodes.peer_frames.clear()
    nodes.cut.clear()

    nodes.until(lambda: have_same_log(nodes))

    assert compressed_frames(nodes) == {}


@pytest.mark.parametrize(
    ("may", "last_sender", "count"),
    [
        pytest.param("read", BOB, 2, id="a confined reader that sends nothing"),
        pytest.param("read", STRANGER, 0, id="a confined reader in the entry"),
        pytest.param("read", Sender("nobody", "h:1"), 0, id="a client without a rule in the entry"),
        pytest.param("lock", BOB, 0, id="a confined holder, whose expiries any entry may have"),
    ],
)
def test_entry_is_compressed_only_if_all_who_can_add_to_it_may_read_it(
    nodes, may, last_sender, count
):
    rules = [
        Rule(frozenset({"ann", "bob"}), frozenset({"lock"}), ("",)),
        Rule(frozenset({"stranger"}), frozenset({may}), ("own/",)),
    ]
    nodes.replicas[nodes.leader()].allow(Access({}, rules))

    assert len(log_releases(nodes, [*[ANN, BOB] * 10, last_sender])) == count
    assert b"order:20" in nodes.logged()[-1]


def append_of(data):
    entries = (Entry(2, 1, EntryKind.BATCH, 0, 0, data),)
    fields = {"term": 1, "leader_id": 1, "prev_log_index": 1, "prev_log_term": 1}
    return peer_messages.encode(AppendEntries(**fields, entries=entries, leader_commit=1, round=0))


@pytest.mark.parametrize("size", [1_000, COMPRESS_SIZE_MAX - 22])
def test_compressed_message_decodes_to_the_original(size):
    plain = append_of(bytes(size))
    compressed = peer_messages.compress(plain)

    assert len(compressed) < len(plain) <= COMPRESS_SIZE_MAX
    assert peer_messages.decode(compressed) == peer_messages.decode(plain)


@pytest.mark.parametrize(
    "data", [random.Random(1).randbytes(1_000), bytes(COMPRESS_SIZE_MAX)], ids=["random", "large"]
)
def test_message_that_does_not_shrink_or_is_too_large_stays_plain(data):
    plain = append_of(data)

    assert peer_messages.compress(plain) is plain


def without_size(payload):
    compressor = zstd.ZstdCompressor()
    return compressor.compress(payload) + compressor.flush()


def understated():
    """Return a frame of 50 MB whose header says 100 KB."""
    frame = zstd.compress(bytes(50_000_000))
    return frame.replace((50_000_000).to_bytes(4, "little"), (100_000).to_bytes(4, "little"), 1)


VALID = zstd.compress(append_of(bytes(1_000)))
INVALID = {
    "empty": (b"", "corrupt"),
    "no frame": (b"not Zstandard", "corrupt"),
    "cut short": (VALID[:-1], "not one whole frame"),
    "two frames": (VALID * 2, "not one whole frame"),
    "no size": (without_size(append_of(b"")), "must state a size"),
    "too large": (zstd.compress(append_of(bytes(COMPRESS_SIZE_MAX))), "must state a size"),
    "larger than stated": (understated(), "corrupt|not one whole frame"),
    "no content": (zstd.compress(b""), "only entries"),
    "nested": (zstd.compress(pack((COMPRESSED, VALID))), "only entries"),
    "another message": (zstd.compress(peer_messages.encode(TimeoutNow(term=1))), "only entries"),
    "invalid entries": (zstd.compress(append_of(b"")[:-1]), "invalid fields"),
}


@pytest.mark.parametrize("name", INVALID)
def test_invalid_compressed_message_is_a_bad_frame_and_takes_little_memory(name):
    data, why = INVALID[name]
    tracemalloc.start()
    try:
        with pytest.raises(BadFrame, match=why):
            peer_messages.decode(pack((COMPRESSED, data)))
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()

    assert peak < COMPRESS_SIZE_MAX
