"""Starting a child process: as env(1) would, and so that it does not outlive its parent."""

import ctypes
import errno
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from typing import Any

PR_SET_PDEATHSIG = 1
PR_SET_CHILD_SUBREAPER = 36
EXIT_COMMAND_NOT_FOUND = 127
EXIT_COMMAND_NOT_RUN = 126
SHELL = "/bin/sh"
_SHEBANG_SIZE_MAX = 256


def die_with_parent(parent: int) -> Callable[[], None] | None:
    """Return a `preexec_fn` that kills the child when its parent dies. Linux only, else None."""
    if sys.platform != "linux":
        return None
    libc = ctypes.CDLL(None, use_errno=True)

    def prepare() -> None:
        libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)
        if os.getppid() != parent:
            os._exit(1)

    return prepare


def adopt_orphans() -> None:
    """Become the parent of every descendant whose own parent exits. Only Linux can."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))


def spawn(command: Sequence[str], **options: Any) -> subprocess.Popen[bytes]:
    """Start a command. Like execvp(3), run a script without a #! line with the shell. Raise OSError."""
    # Popen's own search would pass over such a script, and run another program of that name from later in the PATH.
    program = _find(command[0]) or command[0]
    try:
        return subprocess.Popen(command, executable=program, **options)
    except OSError as error:
        if error.errno != errno.ENOEXEC:
            raise
    return subprocess.Popen([SHELL, "--", program, *command[1:]], **options)


def _find(program: str) -> str | None:
    """Search the PATH like `shutil.which`, whose module loads four compression libraries."""
    for directory in [""] if "/" in program else os.get_exec_path():
        path = os.path.join(directory, program)  # noqa: PTH118
        if os.access(path, os.X_OK) and not os.path.isdir(path):  # noqa: PTH112
            return path
    return None


def why_not_started(program: str, error: OSError) -> tuple[int, str]:
    """Return the exit code that env(1) gives for a program that did not start, and the reason."""
    if error.errno != errno.ENOENT and program:
        return EXIT_COMMAND_NOT_RUN, f"{program}: {error.strerror}"
    path = _find(program)
    why = "command not found" if path is None else _missing_interpreter(path)
    return EXIT_COMMAND_NOT_FOUND, f"{program}: {why}"


def _missing_interpreter(path: str) -> str:
    """Explain ENOENT for a file that exists."""
    try:
        with open(path, "rb") as file:  # noqa: PTH123 - pathlib is slow to import
            line = file.readline(_SHEBANG_SIZE_MAX)
    except OSError:
        line = b""
    if not line.startswith(b"#!"):
        return "its interpreter or dynamic loader was not found"
    if line.endswith(b"\r\n"):
        return "its #! line ends with CRLF: convert the file to Unix line endings"
    return f"its interpreter was not found: {os.fsdecode(line.strip())}"
