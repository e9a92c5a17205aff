"""The project's own clients. Each has a module `drivers/NAME/language.py` that defines:

CLIENT                 The folder of the client's source.
build(client, folder)  Builds the driver in an empty folder, against CLIENT or a copy of it, and returns its command.
                       It calls `tests.tools.unavailable` if a tool is missing.
PLANTS                 A list of `Plant`.
"""

import shutil
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path

ROOT = Path(__file__).parents[2]
NAMES = [
    name
    for name in ("python", "javascript", "go", "java")
    if (Path(__file__).parent / "drivers" / name / "language.py").exists()
]


@dataclass(frozen=True)
class Plant:
    """A bug for a copy of a client's source, and the scenario that must catch it."""

    name: str
    scenario: str
    file: str
    """Relative to CLIENT."""
    old: str
    """Must occur exactly once in the file."""
    new: str


def language(name: str):
    """Return a client's module."""
    return import_module(f"tests.conformance.drivers.{name}.language")


def build(name: str, folder: Path, plant: Plant | None = None) -> list[str]:
    """Build a driver in an empty folder, and return its command."""
    client = language(name).CLIENT
    if plant:
        copy = folder / "planted" / client.name
        client = shutil.copytree(client, copy, ignore=shutil.ignore_patterns("node_modules"))
        source = (client / plant.file).read_text()
        assert source.count(plant.old) == 1, f"{plant.file} must have {plant.old!r} exactly once"
        (client / plant.file).write_text(source.replace(plant.old, plant.new))
    (folder / "build").mkdir()
    return [str(part) for part in language(name).build(client, folder / "build")]
