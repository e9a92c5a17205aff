"""docs/security.md, followed in an empty folder: its own commands start a cluster, and each of its clients connects."""

import contextlib
import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from tests.docs.test_blocks import BIN, ROOT, blocks_of
from tests.e2e.conftest import adjacent_free_ports
from tests.e2e.test_javascript import installed  # noqa: F401 - a fixture

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("security")]

PAGE = "docs/security.md"
COMMANDS = {
    "bash": "{text}",
    "python": "python - <<'END'\n{text}END\n",
    "js": "cat > client.mjs <<'END'\n{text}END\nnode client.mjs\n",
}
"""What a reader types for a block of each language."""
RUN_S_MAX = 120


def with_free_ports(text: str) -> str:
    """Return the page with other ports than the defaults."""
    first = adjacent_free_ports(23)
    nodes = ",".join(f"localhost:{first + n}" for n in range(3))
    text = text.replace("localhost,localhost,localhost", nodes)
    return re.sub(r"(?<=localhost:)74[02]\d\b", lambda port: str(first + int(port[0]) - 7401), text)


def normalized(output: str) -> str:
    """Return output without its layout, and without the ports, tokens and times of one run."""
    return re.sub(r"\b(\d{4}-\d\d-\d\d|\d{4,})\b", "N", " ".join(output.split()))


def test_the_page_leads_from_an_empty_folder_to_clients_of_a_secure_cluster(
    tmp_path: Path,
    installed: Path,  # noqa: F811
) -> None:
    """All blocks run in one shell, in order, and print what the page shows."""
    blocks = blocks_of(PAGE, with_free_ports((ROOT / PAGE).read_text()))
    steps = [block for block in blocks if block.language in COMMANDS]
    script = "".join(
        f"{{\n{COMMANDS[step.language].format(text=step.text)}}} > ../{step.line}.out\n"
        for step in steps
    )
    folder = tmp_path / "empty"
    folder.mkdir()
    # Node finds packages in the folders above, too.
    (tmp_path / "node_modules").mkdir()
    (tmp_path / "node_modules" / "raftlock-client").symlink_to(installed)
    environment = {k: v for k, v in os.environ.items() if not k.startswith("RAFTLOCK_")}

    with (tmp_path / "stderr").open("w") as stderr:
        shell = subprocess.Popen(
            ["bash", "-euo", "pipefail", "-c", script],
            cwd=folder,
            env=environment | {"PATH": f"{BIN}:{os.environ['PATH']}", "RAFTLOCK_TIMEOUT": "60s"},
            stderr=stderr,
            start_new_session=True,
        )
    try:
        code = shell.wait(RUN_S_MAX)
    finally:
        # A step that fails leaves the nodes running.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)

    assert code == 0, (tmp_path / "stderr").read_text()
    assert {step.language for step in steps} == set(COMMANDS)
    for step in steps:
        printed = (tmp_path / f"{step.line}.out").read_text()
        assert normalized(printed) == normalized(step.expected or ""), f"{PAGE}:{step.line}"
