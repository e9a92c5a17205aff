"""The memory limit of a process, from cgroup files laid out as the kernel does, and from real resource limits."""

import subprocess
import sys
from pathlib import Path

import pytest

from raftlock.server.runtime.memory import memory_limit

MIB = 1 << 20
V1_UNLIMITED = "9223372036854771712"


def proc_with(tmp_path: Path, groups: str, mounts: list[str], files: dict[str, str]) -> Path:
    """Return a /proc/self whose cgroup file systems, each "root directory type options", lie under `tmp_path`."""
    lines = ["22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n"]
    for root, directory, kind, options in map(str.split, mounts):
        lines.append(f"30 22 0:26 {root} {tmp_path / directory} rw - {kind} cgroup {options}\n")
    for name, text in {"cgroup": groups, "mountinfo": "".join(lines), **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


@pytest.mark.parametrize(
    ("groups", "mounts", "files"),
    [
        pytest.param(
            "0::/\n", ["/ v2 cgroup2 rw"], {"v2/memory.max": f"{MIB}\n"}, id="v2 in a container"
        ),
        pytest.param(
            "0::/a.slice/b.service\n",
            ["/ v2 cgroup2 rw"],
            {"v2/a.slice/memory.max": f"{MIB}\n", "v2/a.slice/b.service/memory.max": "max\n"},
            id="v2, an ancestor's",
        ),
        pytest.param(
            "0::/a\n",
            ["/ v2 cgroup2 rw"],
            {"v2/a/memory.max": f"{2 * MIB}\n", "v2/a/memory.high": f"{MIB}\n"},
            id="v2, memory.high",
        ),
        pytest.param(
            "5:cpu,cpuacct:/other\n4:memory:/a\n0::/\n",
            ["/ cpu cgroup rw,cpu,cpuacct", "/ v1 cgroup rw,memory", "/ v2 cgroup2 rw"],
            {
                "v1/memory.limit_in_bytes": V1_UNLIMITED,
                "v1/a/memory.limit_in_bytes": f"{MIB}\n",
                "v1/other/memory.limit_in_bytes": "1\n",
            },
            id="v1 beside v2",
        ),
        pytest.param(
            "4:memory:/docker/a\\x2db\n",
            ["/docker/a\\134x2db v1 cgroup rw,memory"],
            {"v1/memory.limit_in_bytes": f"{MIB}\n"},
            id="v1 in a container",
        ),
    ],
)
def test_a_cgroup_limits_memory(
    tmp_path: Path, groups: str, mounts: list[str], files: dict[str, str]
) -> None:
    """The lowest limit on the way from the process's cgroup to the root counts."""
    assert memory_limit(proc_with(tmp_path, groups, mounts, files)) == MIB


def test_an_unlimited_cgroup_is_like_none(tmp_path: Path) -> None:
    """The machine's memory counts then, as on a system without /proc."""
    proc = proc_with(tmp_path, "0::/\n", ["/ v2 cgroup2 rw"], {"v2/memory.max": "max\n"})

    assert memory_limit(proc) == memory_limit(tmp_path / "absent") > 64 * MIB


@pytest.mark.skipif(sys.platform != "linux", reason="other systems refuse limits this low")
@pytest.mark.parametrize("kind", ["RLIMIT_AS", "RLIMIT_DATA"])
def test_a_resource_limit_limits_memory(kind: str) -> None:
    """The soft limit is the one that makes allocations fail."""
    program = (
        "import resource; from raftlock.server.runtime.memory import memory_limit;"
        f"resource.setrlimit(resource.{kind}, ({200 * MIB}, {300 * MIB})); print(memory_limit())"
    )

    done = subprocess.run([sys.executable, "-c", program], capture_output=True, check=True)

    assert int(done.stdout) == 200 * MIB
