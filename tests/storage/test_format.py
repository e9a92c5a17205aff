"""FORMAT.md and the code say the same: its tables of offsets, its examples, its names."""

import re
import struct
from pathlib import Path

import pytest

from raftlock.storage import deferred_delete, metadata, records, snapshots, wal
from raftlock.storage.disk_os import NOT_OURS
from tests.storage.format_examples import examples

TEXT = Path(records.__file__).with_name("FORMAT.md").read_text()
TYPES = {"8 B": "8s", "4 B": "4s", "u8": "B", "u32": "I", "u64": "Q"}
SECTIONS = {
    "### Segment header": records._SEGMENT.format + "I",
    "### Record": records._RECORD.format + "II",
    "### Entry": records._ENTRY.format,
    "## Votes": metadata._VOTE.format + "I" + metadata._MARK.format[1:] + "I",
}


def section(title: str) -> str:
    """Return the text under a heading, up to the next one."""
    return re.split(r"^#{2,3} ", TEXT.split(f"{title}\n", 1)[1], flags=re.MULTILINE)[0]


def rows(text: str) -> list[list[str]]:
    """Return the cells of a section's table, its head left out."""
    lines = [line for line in text.splitlines() if line.startswith("|")]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines[2:]]


@pytest.mark.parametrize("title", SECTIONS)
def test_the_offsets_are_those_of_the_code(title: str) -> None:
    """A table's types, in order, are the struct that the code packs, and each offset is the sum of the sizes before it."""
    table = rows(section(title))
    kinds = [TYPES[row[2]] for row in table]

    assert (
        ">" + "".join(kinds),
        [int(row[1]) for row in table],
        int(re.findall(r"(?:Size|Header size): (\d+) bytes", section(title))[0]),
    ) == (
        SECTIONS[title],
        [struct.calcsize(">" + "".join(kinds[:i])) for i in range(len(kinds))],
        struct.calcsize(SECTIONS[title]),
    )


def test_the_examples_are_what_the_code_writes() -> None:
    """Each example's bytes are those of the production Store, and none is left out."""
    documented = {row[0]: bytes.fromhex(row[1].strip("`")) for row in rows(section("## Examples"))}

    assert documented == examples()


def test_the_magics_are_those_of_the_code() -> None:
    """Each magic stands in its table."""
    found = {
        title: rows(section(title))[0][3]
        for title in ("### Segment header", "### Record", "## Votes", "## Identity", "## Snapshots")
    }

    assert found == {
        "### Segment header": f"`{records.SEGMENT_MAGIC.decode()}`",
        "### Record": f"`{records.RECORD_MAGIC.hex(' ')}`, which cannot occur in UTF-8 text",
        "## Votes": f"`{metadata._VOTE_MAGIC.decode()}`",
        "## Identity": f"`{metadata._IDENTITY_MAGIC.decode()}`",
        "## Snapshots": f"`{snapshots.MAGIC.decode()}`",
    }


def test_the_file_names_are_those_of_the_code() -> None:
    """The table of files names every file that the code makes, and no other."""
    named = {name for row in rows(section("## Files")) for name in re.findall(r"`([^`]+)`", row[0])}

    assert named == {
        metadata.IDENTITY,
        metadata.IDENTITY + ".tmp",
        *metadata.VOTES,
        metadata.HALTED,
        metadata.HALTED + ".tmp",
        metadata.NEW_CLUSTER,
        metadata.PLEDGE,
        metadata.PLEDGE + ".tmp",
        *(f"{name}.tmp" for name in metadata.VOTES),
        f"{wal.PREFIX}%016d{wal.SUFFIX}",
        f"{snapshots.PREFIX}%020d-%016d{snapshots.SUFFIX}",
        f"…{deferred_delete.SUFFIX}",
        wal.SPARE,
        wal.REWRITE,
        snapshots.SAVING,
        snapshots.RECEIVING,
        *(NOT_OURS - {"lost+found"}),
    }


def test_the_kinds_are_those_of_the_code() -> None:
    """The record's and the entry's kinds are documented with their numbers."""
    record_kind = next(row[3] for row in rows(section("### Record")) if row[0] == "kind")
    entry_kind = next(row[3] for row in rows(section("### Entry")) if row[0] == "kind")

    assert (re.findall(r"(\d): (\w+)", record_kind), re.findall(r"(\d):", entry_kind)) == (
        [(str(records.ENTRIES), "entries"), (str(records.SEAL), "seal")],
        [str(kind) for kind in records._KINDS],
    )
