"""The Go module's archive, in a module of its own."""

import shutil

from tests.packages.kit import GO_ARCHIVE, HOLDING, run
from tests.tools import go

PROGRAM = """
package main

import (
    "context"
    "fmt"

    "raftlock"
)

func main() {
    client, err := raftlock.New()
    if err != nil {
        panic(err)
    }
    defer client.Close()
    lock, err := client.Acquire(context.Background(), "go")
    if err != nil {
        panic(err)
    }
    fmt.Println("holding token", lock.Token())
    if err := lock.Release(context.Background()); err != nil {
        panic(err)
    }
}
"""


def test_a_program_takes_a_lock_and_downloads_nothing(endpoints, tmp_path):
    shutil.unpack_archive(GO_ARCHIVE, tmp_path)
    (tmp_path / "main.go").write_text(PROGRAM)
    for step in ("init example", f"edit -replace raftlock=./{GO_ARCHIVE.stem}", "tidy"):
        run(go(), "mod", *step.split(), cwd=tmp_path, GOPROXY="off")

    assert HOLDING.fullmatch(run(go(), "run", ".", cwd=tmp_path, GOPROXY="off", **endpoints))
