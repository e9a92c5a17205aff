"""The layering and purity rules of ARCHITECTURE.md, checked on the source."""

import ast
from collections.abc import Mapping
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
CORES = {
    "raftlock_wire",
    "raftlock.raft",
    "raftlock.locks",
    "raftlock.storage",
    "raftlock.telemetry",
    "raftlock.audit",
}
ALLOWED = {
    "raftlock_wire": set(),
    "raftlock.raft": {"raftlock_wire"},
    "raftlock.locks": {"raftlock_wire"},
    "raftlock.storage": {"raftlock_wire"},
    "raftlock.transport": {"raftlock_wire"},
    "raftlock.audit": {"raftlock_wire", "raftlock.locks"},
    "raftlock.client": {"raftlock_wire", "raftlock.transport"},
    "raftlock.telemetry": {"raftlock_wire"},
    "raftlock.planning": {"raftlock_wire", "raftlock.locks", "raftlock.replica", "raftlock.server"},
    "raftlock.loadgen": {"raftlock_wire", "raftlock.client", "raftlock.planning"},
    "raftlock.replica": {*CORES, "raftlock.upgrade"},
    "raftlock.upgrade": {
        "raftlock_wire",
        "raftlock.client",
        "raftlock.gateways",
        "raftlock.replica",
        "raftlock.transport",
    },
    "raftlock.gateways": {
        "raftlock_wire",
        "raftlock.audit",
        "raftlock.client",
        "raftlock.upgrade",
        "raftlock.replica",
        "raftlock.telemetry",
        "raftlock.templating",
        "raftlock.transport",
        "raftlock.version",
    },
    "raftlock.server": {
        *CORES,
        "raftlock.replica",
        "raftlock.transport",
        "raftlock.client",
        "raftlock.gateways",
        "raftlock.upgrade",
        "raftlock.version",
    },
    "raftlock.testing": {
        *CORES,
        "raftlock.client",
        "raftlock.replica",
        "raftlock.server",
        "raftlock.transport",
    },
    "raftlock.admin": {
        "raftlock_wire",
        "raftlock.audit",
        "raftlock.locks",
        "raftlock.replica",
        "raftlock.server",
        "raftlock.storage",
        "raftlock.transport",
    },
    "raftlock.cli": {
        "raftlock_wire",
        "raftlock.admin",
        "raftlock.audit",
        "raftlock.client",
        "raftlock.loadgen",
        "raftlock.planning",
        "raftlock.replica",
        "raftlock.server",
        "raftlock.storage",
        "raftlock.telemetry",
        "raftlock.templating",
        "raftlock.transport",
    },
}
REPLICA_LAYERS = [
    "config handshake jobs leases peer_messages scheduler shards",
    "access effects",
    "tenants",
    "clients",
    "audit",
    "disk",
    "leader",
    "members",
    "apply",
    "watches",
    "admission",
    "consensus peers status",
    "details sampler",
    "components",
    "replica",
]
"""The folders and modules of `replica`. Each imports only from earlier lines."""
IMPURE = {
    "asyncio", "uvloop", "socket", "os", "pathlib", "time", "random", "threading", "logging", "queue",
    "secrets", "signal", "subprocess",
}  # fmt: skip
PURE = [
    "wire/raftlock_wire",
    "raftlock/raft",
    "raftlock/locks",
    "raftlock/replica",
    "raftlock/client/core",
    "raftlock/client/health.py",
    "raftlock/gateways/core",
    "raftlock/gateways/redis/commands.py",
    "raftlock/gateways/redis/resp.py",
    "raftlock/gateways/redis/view.py",
    "raftlock/storage",
    "raftlock/audit/segments",
    "raftlock/telemetry",
    "raftlock/planning",
    "raftlock/upgrade/acquire.py",
    "raftlock/upgrade/forwarding.py",
    "raftlock/upgrade/sessions.py",
]
ADAPTERS = {
    "storage/disk_os.py",
    "audit/segments/reader.py",
    "audit/segments/paths.py",
    "planning/files.py",
    "telemetry/logs.py",
    "telemetry/exposition.py",
    "telemetry/samples.py",
}
"""The modules in those folders that connect them to the operating system."""


def imports_of(source: str) -> set[str]:
    """Return every module that a source imports, wherever it does."""
    found: set[str] = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module:
            found.add(node.module)
    return found


def package_of(module: str) -> str:
    """Return the package that a module belongs to, in the names of ALLOWED."""
    parts = module.split(".")
    return parts[0] if parts[0] != "raftlock" or len(parts) < 2 else ".".join(parts[:2])


def files_of(path: str) -> list[Path]:
    """Return the Python files of a package or the one file."""
    target = ROOT / path
    return sorted(target.rglob("*.py")) if target.is_dir() else [target]


def wrong_imports(package: str, source: str) -> set[str]:
    """Return the project's packages that a source of `package` must not import."""
    ours = {
        package_of(m)
        for m in imports_of(source)
        if m.split(".")[0] in ("raftlock", "raftlock_wire")
    }
    return ours - ALLOWED[package] - {package, "raftlock"}


def impure_imports(source: str) -> set[str]:
    """Return the imports and clock calls that a pure source must not have."""
    clocks = {call for call in ("datetime.now(", "date.today(") if call in source}
    return clocks | {module for module in imports_of(source) if module.split(".")[0] in IMPURE}


def project_sources() -> dict[str, str]:
    """Return the source of every module by name. A package's name ends in `.__init__`."""
    return {
        ".".join(file.relative_to(base).with_suffix("").parts): file.read_text()
        for base, package in ((ROOT, "raftlock"), (ROOT / "wire", "raftlock_wire"))
        for file in (base / package).rglob("*.py")
    }


def import_graph(sources: Mapping[str, str]) -> dict[str, set[str]]:
    """Return the modules that each module imports by name, in any scope and under any condition."""
    names = {name.removesuffix(".__init__") for name in sources}
    graph: dict[str, set[str]] = {}
    for name, source in sources.items():
        imported: set[str] = set()
        for node in ast.walk(ast.parse(source)):
            if isinstance(node, ast.Import):
                imported |= {alias.name for alias in node.names}
            elif isinstance(node, ast.ImportFrom):
                parents = name.split(".")[: -node.level] if node.level else []
                base = ".".join([*parents, *filter(None, [node.module])])
                # `from package import module` depends on that module, not on the package's other contents.
                targets = (f"{base}.{alias.name}" for alias in node.names)
                imported |= {target if target in names else base for target in targets}
        graph[name.removesuffix(".__init__")] = imported & names
    return graph


def import_cycles(graph: Mapping[str, set[str]]) -> set[frozenset[str]]:
    """Return the groups of modules that import each other: the strongly connected components."""
    reachable: dict[str, set[str]] = {}
    for start in graph:
        seen = reachable[start] = set()
        frontier = graph[start]
        while frontier:
            seen |= frontier
            frontier = {target for module in frontier for target in graph[module]} - seen
    return {
        frozenset(other for other in seen if module in reachable[other])
        for module, seen in reachable.items()
        if module in seen
    }


@pytest.mark.parametrize("package", sorted(ALLOWED))
def test_imports_point_one_way(package: str) -> None:
    """A package imports only what stands below it, and siblings never import each other."""
    folder = "wire/raftlock_wire" if package == "raftlock_wire" else package.replace(".", "/")

    wrong = {
        f"{file.relative_to(ROOT)}: {bad}"
        for file in files_of(folder)
        for bad in wrong_imports(package, file.read_text())
    }

    assert wrong == set()


@pytest.mark.parametrize("path", PURE)
def test_the_cores_are_pure(path: str) -> None:
    """What the simulator runs imports no clock, socket, file, thread, logger or random source."""
    wrong = {
        f"{file.relative_to(ROOT)}: {bad}"
        for file in files_of(path)
        if str(file.relative_to(ROOT)).removeprefix("raftlock/") not in ADAPTERS
        for bad in impure_imports(file.read_text())
    }

    assert wrong == set()


def test_there_are_no_import_cycles() -> None:
    """Imports under TYPE_CHECKING and inside functions count: they hide a cycle from Python, not from the reader."""
    assert [sorted(cycle) for cycle in import_cycles(import_graph(project_sources()))] == []


def test_folders_of_the_replica_import_in_one_direction() -> None:
    def layer(module: str) -> int:
        name = module.split(".")[2]
        return next(n for n, names in enumerate(REPLICA_LAYERS) if name in names.split())

    assert [
        (module, imported)
        for module, imports in import_graph(project_sources()).items()
        for imported in imports
        if module.startswith("raftlock.replica.") and imported.startswith("raftlock.replica.")
        if module.split(".")[2] != imported.split(".")[2] and layer(imported) >= layer(module)
    ] == []


def test_the_cycle_check_sees_hidden_imports() -> None:
    """It follows conditional, late and relative imports, and does not blame a module that only uses a cycle."""
    sources = {
        "p.__init__": "from p.a import A",
        "p.a": "if TYPE_CHECKING:\n    from p.b import B",
        "p.b": "def f():\n    import p.c",
        "p.c": "from . import a",
    }

    assert import_cycles(import_graph(sources)) == {frozenset({"p.a", "p.b", "p.c"})}


def test_only_the_command_line_imports_click() -> None:
    """The other packages raise typed errors, and leave flags, messages and exit codes to `cli`."""
    users = {
        package_of(name)
        for name, source in project_sources().items()
        if any(module.split(".")[0] == "click" for module in imports_of(source))
    }

    assert users == {"raftlock.cli"}


def test_the_gateways_cluster_client_knows_no_port() -> None:
    """HTTP, the web page and etcd's API can therefore all share it."""
    ports = tuple(f"raftlock.gateways.{name}" for name in ("http", "web", "etcd", "redis", "net"))
    folders = (f"raftlock/gateways/{name}" for name in ("core", "cluster", "merge"))
    files = [file for folder in folders for file in files_of(folder)]

    imported = {module for file in files for module in imports_of(file.read_text())}

    assert {module for module in imported if module.startswith(ports)} == set()


def test_a_node_runs_without_the_etcd_extra() -> None:
    """Only a gateway's worker may load its libraries."""
    etcd = "raftlock.gateways.etcd"

    users = {
        module
        for module, imports in import_graph(project_sources()).items()
        if not module.startswith(etcd) and any(name.startswith(etcd) for name in imports)
    }

    assert users == {"raftlock.server.gateway.worker"}


def test_the_product_imports_neither_its_tests_nor_the_fixture() -> None:
    assert [
        (file, module)
        for file in files_of("raftlock")
        for module in imports_of(file.read_text())
        if module.startswith("tests" if "testing" in file.parts else ("tests", "raftlock.testing"))
    ] == []


def test_layering_checks_detect_violations() -> None:
    """The rules fail on a source that breaks them, also inside a function."""
    bad = "def f():\n    import time\n    from raftlock.storage import Store\n"

    assert (impure_imports(bad), wrong_imports("raftlock.raft", bad)) == (
        {"time"},
        {"raftlock.storage"},
    )
