"""The thread that keeps a shipper running: started again, told who leads, ended with the node. With small programs as shippers."""

import contextlib
import json
import os
import resource
import signal
import sys
import time
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from raftlock.audit import AUDIT_DIRECTORY
from raftlock.server.audit.shipper_process import (
    SHIPPED,
    ShippedFile,
    ShipperSupervisor,
    shipper_command,
)
from raftlock.server.config.load import ServerConfig
from raftlock.server.config.schema import ConfigError

ECHO = """
import json, sys
for line in sys.stdin:
    print(json.dumps({"event": "shipped", "key": line.strip()}), flush=True)
"""
NOISE = """
import json, sys
print("a library says something", flush=True)
for kind in ("unavailable", "unavailable", "conflict"):
    print(json.dumps({"event": "failed", "kind": kind, "why": "w"}), flush=True)
sys.stdin.read()
"""
DEAF = "import time; time.sleep(1000)"
NOWHERE = ShippedFile(ServerConfig(node_id=1, data_dir=Path("/nowhere")))


def program(text: str) -> list[str]:
    """Return a command."""
    return [sys.executable, "-c", text]


def soon(condition: Callable[[], object]) -> None:
    """Wait until something is so."""
    until = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < until
        time.sleep(0.01)


def test_a_shipper_is_told_each_change_of_who_leads() -> None:
    """First that it stands by, then each change; and it is ended by stop."""
    shipping = ShipperSupervisor(program(ECHO), NOWHERE)
    shipping.start()
    try:
        for told, leads in enumerate((False, True, False), 1):
            shipping.lead(leads=leads)
            soon(lambda n=told: shipping.shipped == n)
    finally:
        shipping.stop()

    assert (shipping.pid, shipping.restarts) == (0, 0)


def test_a_shipper_that_ends_is_started_again() -> None:
    """Again and again, each counted; a program that is not there as well."""
    for command in (program("raise SystemExit(3)"), ["/nowhere/raftlock"]):
        shipping = ShipperSupervisor(command, NOWHERE)
        shipping.start()
        soon(lambda s=shipping: s.restarts >= 2)
        shipping.stop()

        assert shipping.pid == 0


def test_failures_are_counted_by_kind_and_noise_is_passed_over() -> None:
    """Each failed pass counts; what is no line of a shipper changes nothing."""
    shipping = ShipperSupervisor(program(NOISE), NOWHERE)
    shipping.start()
    soon(lambda: shipping.failures["conflict"])
    shipping.stop()

    assert shipping.failures == {"unavailable": 2, "refused": 0, "conflict": 1, "damaged": 0}


def saying(*spans: list[list[int]] | None) -> list[str]:
    """Return a shipper that says so of what the store has, one after the other."""
    stands = {**dict.fromkeys(("segments", "size", "since_us", "there"), 0), "passed": False}
    lines = [json.dumps({"event": "stands", **stands, "shipped": one}) for one in spans]
    return program(f"import sys\nprint({chr(10).join(lines)!r}, flush=True)\nsys.stdin.read()")


def spans_of(shipping: ShipperSupervisor) -> tuple[tuple[int, int], ...] | None:
    """Return what is known after the shipper has said everything."""
    shipping.start()
    soon(lambda: shipping.backlog)
    shipping.stop()
    return shipping.spans


def test_shipped_ranges_survive_a_shipper_restart() -> None:
    """None has seen it: None. One that has not seen it yet does not make the node forget what the one before it saw."""
    shipping = ShipperSupervisor(saying([[1, 9]], None), NOWHERE)

    assert (shipping.spans, spans_of(shipping)) == (None, ((1, 9),))


def test_a_node_that_starts_in_an_outage_knows_what_was_shipped_before(tmp_path: Path) -> None:
    """It would drop that at its limit. What was noted of another store, or is torn, says nothing."""
    config = ServerConfig(node_id=1, data_dir=tmp_path, audit_tier="s3://b/p")
    elsewhere = replace(config, audit_endpoint="http://10.0.0.9:9000")
    (tmp_path / AUDIT_DIRECTORY).mkdir()
    spans_of(ShipperSupervisor(saying([[1, 9]], [[3, 12]]), ShippedFile(config)))

    known = [
        spans_of(ShipperSupervisor(saying(None), ShippedFile(one))) for one in (config, elsewhere)
    ]
    file = tmp_path / AUDIT_DIRECTORY / SHIPPED
    file.write_bytes(file.read_bytes()[:-3])

    assert known == [((3, 12),), None]
    assert spans_of(ShipperSupervisor(saying(None), ShippedFile(config))) is None


def test_a_shipper_that_does_not_listen_delays_nobody() -> None:
    """Changes are noted without waiting for it, and stop ends it."""
    shipping = ShipperSupervisor(program(DEAF), NOWHERE)
    shipping.start()
    soon(lambda: shipping.pid)
    for number in range(20_000):
        shipping.lead(leads=number % 2 == 0)
    shipping.stop()

    assert shipping.pid == 0


@pytest.mark.parametrize(
    "line",
    [{"event": "failed", "kind": "new", "why": "w"}, {"event": "stands"}, {"event": "shipped"}],
)
def test_shipper_with_unparsable_output_is_restarted(line: dict[str, str]) -> None:
    """The thread goes on: it once ended with the first such line, and nothing was shipped any more."""
    text = f"import sys\nprint({json.dumps(json.dumps(line))}, flush=True)\nsys.stdin.read()"
    shipping = ShipperSupervisor(program(text), NOWHERE)
    shipping.start()
    soon(lambda: shipping.restarts >= 2)
    shipping.stop()


def test_a_shipper_is_started_again_on_a_node_with_a_thousand_clients() -> None:
    """Its pipes' descriptors are beyond what select(2) can name: the second life once ended the thread."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, max(soft, 4_096)), hard))
    shipping = ShipperSupervisor(program(ECHO), NOWHERE)
    with contextlib.ExitStack() as stack:
        for _ in range(1_100):
            stack.callback(os.close, os.open(os.devnull, os.O_RDONLY))
        shipping.start()
        for lives in range(2):
            shipping.lead(leads=lives == 1)
            soon(lambda n=lives: shipping.shipped > n and shipping.pid)
            os.kill(shipping.pid, signal.SIGKILL)
            soon(lambda n=lives: shipping.restarts > n)
        shipping.stop()
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_a_wrong_tier_is_named(tmp_path: Path) -> None:
    """An address that is none, and a tier without an audit, are errors of the field; a right one is in the command."""
    for changes in ({"audit_tier": "http://x/"}, {"audit_tier": "s3://b/p", "audit": "off"}):
        with pytest.raises(ConfigError, match="audit_tier"):
            ServerConfig(node_id=1, data_dir=tmp_path, **changes)  # type: ignore[arg-type]

    assert (
        "s3://b/p"
        in shipper_command(ServerConfig(node_id=1, data_dir=tmp_path, audit_tier="s3://b/p"))[-1]
    )
