"""How to run the Java driver."""

import subprocess
from pathlib import Path

from tests.conformance.languages import ROOT, Plant
from tests.tools import system_jdk

CLIENT = ROOT / "wire" / "clients" / "java"
QUICK_START = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC")
PLANTS = [
    Plant(
        "a grant's deadline counts from its answer",
        "delayed_grant",
        "src/main/java/raftlock/client/FencedLock.java",
        "new Lease(grant.sent(),",
        "new Lease(LeaseClock.SYSTEM.now(),",
    ),
    Plant(
        "a renewal's deadline counts from its answer",
        "delayed_renewal",
        "src/main/java/raftlock/client/Renewer.java",
        "renewed(reply.sent(), now)",
        "renewed(now, now)",
    ),
]


def build(client: Path, folder: Path) -> list:
    jdk, package = system_jdk(), client / "src" / "main" / "java" / "raftlock"
    sources = [*package.rglob("*.java"), Path(__file__).with_name("Driver.java")]
    flags = [*(f"-J{flag}" for flag in QUICK_START), "--release", "17", "-Xlint:all", "-Werror"]
    subprocess.run([jdk / "javac", *flags, "-d", folder, *sources], check=True)
    return [jdk / "java", *QUICK_START, "-cp", folder, "raftlock.client.Driver"]
