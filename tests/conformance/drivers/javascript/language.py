"""How to run the JavaScript driver."""

import shutil
from pathlib import Path

from tests.conformance.languages import ROOT, Plant
from tests.e2e.npm import install_client

CLIENT = ROOT / "wire" / "clients" / "javascript"
PLANTS = [
    Plant(
        "a grant's deadline counts from its answer",
        "delayed_grant",
        "src/holding/acquire.js",
        "deadline = this.first + ttl",
        "deadline = this.clock.now() + ttl",
    ),
    Plant(
        "a renewal's deadline counts from its answer",
        "delayed_renewal",
        "src/holding/lease.js",
        "Math.max(this.ownDeadline, sent + this.ttl",
        "Math.max(this.ownDeadline, this.clock.now() + this.ttl",
    ),
]


def build(client: Path, folder: Path) -> list:
    return [
        "node",
        shutil.copy(Path(__file__).with_name("main.mjs"), install_client(client, folder)),
    ]
