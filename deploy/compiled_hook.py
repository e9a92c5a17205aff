"""The build hook of `make compiled`: mypyc compiles the pure modules on the request path into extension modules.

It is off unless HATCH_BUILD_HOOK_ENABLE_CUSTOM is set. Plain Python is the reference, and CI does not make this build:
run `make compiled-test compiled-proof` before a release. In the repository's folder Python finds the source first, so
anything that is meant to run the compiled build there needs PYTHONSAFEPATH=1.

How compiled code differs:

- It checks argument types, so a wrong annotation is a TypeError. External input must be `Any` until it is validated.
- `raise ... from ...` drops the cause, and a generator expression may be evaluated eagerly (mypyc reports each one).
- `Raft.clone` fails, because a compiled object cannot be copied without its constructor's arguments. Its test is
  skipped, as are tests that replace a method on one object.
- Compiled calls bypass the simulator's checks that work by patching methods. A seed gives the same trace in both
  builds, so compare `hash_of_all_traces` in the `--json` output: if it is equal, the plain build's checks cover both.
- Planted bugs are patched into the source in memory, so those in compiled modules are listed and skipped.

What is not compiled:

- `transport` and the wiring: the simulator does not run them, so equal traces would prove nothing about them.
- `locks` and `storage`: they make few calls per entry, and tests and the model checker copy and subclass their objects.
- `raftlock_wire` and `audit`: compiling either made no measurable difference.
- `replica/audit/refusal_counts.py`: the simulator must see its calls to check that each refusal is counted once.
"""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

_PACKAGE = Path(__file__).parents[1] / "raftlock"
_PATTERNS = ("raft/*.py", "replica/**/*.py", "telemetry/counters.py", "telemetry/histogram.py")
_PLAIN = {
    "raft.messages",
    "raft.peer_view",
    "replica.admission.authorization",
    "replica.admission.concealing",
    "replica.admission.decode",
    "replica.admission.relay",
    "replica.admission.tracing",
    "replica.audit.jobs",
    "replica.audit.query_jobs",
    "replica.audit.refusal_counts",
    "replica.config",
    "replica.disk.jobs",
    "replica.handshake",
    "replica.leader.membership",
    "replica.leader.table_limit",
    "replica.leader.upgrade",
    "replica.status",
}
_FOUND = {
    ".".join(path.relative_to(_PACKAGE).with_suffix("").parts)
    for pattern in _PATTERNS
    for path in _PACKAGE.glob(pattern)
    if path.stem != "__init__"
}
MODULES = tuple(f"raftlock.{name}" for name in sorted(_FOUND - _PLAIN))
"""Nearly all that is pure and runs in each turn: a call is quick only where both of its ends are compiled."""

SETUP = """
import sys
from mypyc.build import mypycify
from setuptools import setup

folder, sources = sys.argv.pop(), sys.argv.pop().split(",")
modules = mypycify(["--ignore-missing-imports", *sources], opt_level="2", debug_level="0", target_dir=folder)
# Without the first, a call between two of our functions goes through the linker's table and is never inlined.
# The second lets all cores work on what is one large C file.
flags = ["-fno-semantic-interposition", "-flto=auto"]
for module in modules:
    module.extra_compile_args = [*module.extra_compile_args, *flags]
    module.extra_link_args = flags
setup(name="compiled", packages=[], ext_modules=modules)
"""


class CompiledHook(BuildHookInterface[Any]):
    """Compiles the modules, and adds them to the wheel beside their source."""

    PLUGIN_NAME = "custom"

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """See BuildHookInterface."""
        if self.target_name != "wheel" or version == "editable":
            return
        self._folder = tempfile.TemporaryDirectory(prefix="raftlock-compiled-")
        built = Path(self._folder.name)
        sources = ",".join(name.replace(".", "/") + ".py" for name in MODULES)
        setup = built / "setup.py"
        setup.write_text(SETUP)
        # A process of its own, in a copy: module names follow from the paths there, and the source stays as it is.
        for package in ("raftlock", "wire"):
            shutil.copytree(Path(self.root) / package, built / package)
        subprocess.run(
            [
                sys.executable, str(setup), "build_ext", f"--build-lib={built / 'lib'}",
                f"--build-temp={built / 'temp'}", sources, str(built / "c"),
            ],
            cwd=built,
            env={**os.environ, "MYPYPATH": "wire", "MYPY_CACHE_DIR": str(built / "cache")},
            check=True,
        )  # fmt: skip
        for file in (built / "lib").rglob("*.so"):
            build_data["force_include"][str(file)] = str(file.relative_to(built / "lib"))
        build_data["pure_python"] = False
        build_data["infer_tag"] = True

    def finalize(self, *_: Any) -> None:
        """See BuildHookInterface."""
        if hasattr(self, "_folder"):
            self._folder.cleanup()
