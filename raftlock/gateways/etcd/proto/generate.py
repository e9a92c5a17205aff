"""Compiles `etcd.proto` with grpcio-tools, which only development needs."""

import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[3]
EXEMPTIONS = "# ruff: noqa\n# fmt: off\n# mypy: ignore-errors\n"


def generated() -> dict[str, str]:
    """Return the text of each generated file, by its name."""
    with tempfile.TemporaryDirectory() as out:
        # protobuf registers a file under its path from the root, so this one cannot clash with an etcd client's.
        options = [f"--proto_path={ROOT}", f"--python_out={out}", f"--pyi_out={out}"]
        subprocess.run(
            [sys.executable, "-m", "grpc_tools.protoc", *options, HERE / "etcd.proto"], check=True
        )
        return {path.name: EXEMPTIONS + path.read_text() for path in Path(out).rglob("*_pb2.py*")}


if __name__ == "__main__":
    for name, text in generated().items():
        (HERE / name).write_text(text)
