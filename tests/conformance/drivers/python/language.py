"""How to run the Python driver."""

import sys
from pathlib import Path

from tests.conformance.languages import ROOT, Plant

CLIENT = ROOT / "raftlock"
PLANTS = [
    Plant(
        "a grant's deadline counts from its answer",
        "delayed_grant",
        "client/core/acquire.py",
        "deadline_us = call.first_us + ttl_us -",
        "deadline_us = now_us + ttl_us -",
    ),
    Plant(
        "a renewal's deadline counts from its answer",
        "delayed_renewal",
        "client/core/leases.py",
        "self._renewed(h, o, sent_us)",
        "self._renewed(h, o, self._calls.now_us)",
    ),
]


def build(client: Path, _folder: Path) -> list:
    return [
        "env",
        f"PYTHONPATH={client.parent}",
        sys.executable,
        Path(__file__).with_name("main.py"),
    ]
