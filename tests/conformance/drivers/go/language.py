"""Builds the Go driver."""

import shutil
import subprocess
from pathlib import Path

from tests import tools
from tests.conformance.languages import ROOT, Plant

CLIENT = ROOT / "wire" / "clients" / "go"
PLANTS = [
    Plant(
        "the deadline counts from the answer to the acquire",
        "delayed_grant",
        "acquire.go",
        "return c.hold(ctx, g, ttl, sent)",
        "return c.hold(ctx, g, ttl, c.now())",
    ),
    Plant(
        "the deadline counts from the answer to a renewal",
        "delayed_renewal",
        "renew.go",
        "return r.sent, answer.Locks",
        "return c.now(), answer.Locks",
    ),
]


def build(client: Path, folder: Path) -> list[Path]:
    """Build the driver against the module in `client`."""
    for name in ("go.mod", "main.go"):
        shutil.copy(Path(__file__).with_name(name), folder)
    for arguments in (["mod", "edit", f"-replace=raftlock={client}"], ["build", "."]):
        subprocess.run([tools.go(), *arguments], cwd=folder, check=True)
    return [folder / "driver"]
