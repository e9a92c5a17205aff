"""The jar, on the class path and as a module, with the oldest and the current JDK."""

import pytest

from tests.packages.kit import HOLDING, JAR, run
from tests.tools import current_jdk, system_jdk

PROGRAM = """
import raftlock.client.LockRequest;
import raftlock.client.RaftlockClient;

class Example {
  public static void main(String[] arguments) throws InterruptedException {
    try (var client = RaftlockClient.fromEnvironment().build();
        var lock = client.acquire(LockRequest.of("java"))) {
      System.out.println("holding token " + lock.token());
    }
  }
}
"""


@pytest.mark.parametrize(
    ("jdk", "flags"),
    [
        (system_jdk, ("--class-path", JAR)),
        (current_jdk, ("--module-path", JAR, "--add-modules", "raftlock.client")),
    ],
    ids=["class-path", "module"],
)
def test_a_program_takes_a_lock(jdk, flags, endpoints, tmp_path):
    (tmp_path / "Example.java").write_text(PROGRAM)

    assert HOLDING.fullmatch(run(jdk() / "java", *flags, "Example.java", cwd=tmp_path, **endpoints))
