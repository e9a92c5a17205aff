"""Data directories that releases wrote go on opening, to the state that they held.

When one fails, the code is wrong and not the directory: a cluster that was stopped before an upgrade has this on its
disks. `python -m tests.storage.golden_run` makes the next one, for each new format version.
"""

import json
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from raftlock.audit.query.rows import rows_of
from raftlock.audit.segments import reader
from raftlock.audit.segments.format import parse_name
from raftlock.audit.segments.verify import verify
from raftlock.client import Client
from raftlock_wire.messages import Op
from raftlock_wire.status import Status
from tests.e2e.conftest import free_ports
from tests.e2e.node import server_command
from tests.storage.golden_run import (
    GOLDEN,
    Directory,
    LoneNode,
    Opened,
    cancelled_acquires,
    copy_of,
    files,
    main,
    read,
    shown,
)

RELEASES = sorted(path.name for path in GOLDEN.iterdir())
WITH_CLAIMS = [name for name in RELEASES if (GOLDEN / name / "claims.txt").exists()]
WITH_KEYS = [name for name in RELEASES if (GOLDEN / name / "keys.txt").exists()]
WITH_KEYED = [name for name in RELEASES if (GOLDEN / name / "keyed.txt").exists()]
WITH_RUNS = [name for name in RELEASES if (GOLDEN / name / "runs.txt").exists()]


def expected(release: str) -> dict[str, Any]:
    """Return what a golden directory must hold and open to."""
    found: dict[str, Any] = json.loads((GOLDEN / release / "expected.json").read_text())
    return found


def test_each_release_has_a_golden_directory() -> None:
    """From the first one on; what follows would pass for want of directories."""
    assert {"v0.1", "version-1", "version-6"} <= set(RELEASES)
    assert [expected(f"version-{n}")["opens_to"]["version"] for n in (1, 6, 7)] == [1, 6, 7]
    assert expected("version-6")["increments"] > 0
    assert 8 in [expected(name)["opens_to"]["version"] for name in WITH_CLAIMS]
    assert {9, 10, 11} <= {expected(name)["opens_to"]["version"] for name in WITH_KEYS}
    assert 12 in [expected(name)["opens_to"]["version"] for name in WITH_KEYED]
    assert 13 in [expected(name)["opens_to"]["version"] for name in WITH_RUNS]


@pytest.mark.parametrize("release", RELEASES)
def test_golden_directory_is_unmodified(release: str) -> None:
    """Each file is the one that the release wrote; none is missing, none was added."""
    assert files(GOLDEN / release / "data") == expected(release)["files"]


@pytest.mark.parametrize("release", RELEASES)
def test_it_opens_to_the_state_that_it_held(release: str, tmp_path: Path) -> None:
    """Identity, vote, snapshot, log, membership, the table's digest and the audit's, by the way that a start takes."""
    opened = read(copy_of(GOLDEN / release / "data", tmp_path))

    assert opened == Opened(**expected(release)["opens_to"])


@pytest.mark.parametrize("release", RELEASES)
def test_a_client_sees_the_same_locks(release: str, tmp_path: Path) -> None:
    """Names, tokens, owners, TTLs and metadata, as the build that wrote the directory listed them."""
    listed = shown(copy_of(GOLDEN / release / "data", tmp_path), "locks")

    assert listed == (GOLDEN / release / "locks.txt").read_text().splitlines()


@pytest.mark.parametrize("release", WITH_CLAIMS)
def test_a_client_sees_the_same_holders_and_queues(release, tmp_path):
    """Weights, limits, changed metadata and forcings, from the snapshot and from the log after it."""
    described = shown(copy_of(GOLDEN / release / "data", tmp_path), "claims")

    assert described == (GOLDEN / release / "claims.txt").read_text().splitlines()


@pytest.mark.parametrize("release", WITH_KEYS)
def test_a_gateway_sees_the_same_keys_leases_and_events(release, tmp_path):
    keys = shown(copy_of(GOLDEN / release / "data", tmp_path), "keys")

    assert keys == (GOLDEN / release / "keys.txt").read_text().splitlines()


@pytest.mark.parametrize("release", WITH_KEYED)
def test_a_gateway_gets_the_same_outcomes_for_its_idempotency_keys(release, tmp_path):
    """Those of "order" and their waiter come from the snapshot, and those of "job" from the log."""
    node = LoneNode(copy_of(GOLDEN / release / "data", tmp_path))
    saved = {nonce.strip() for nonce in node.replica.table.keyed.by_nonce}
    waiters = [waiter.owner for waiter in node.replica.table.waiters("order/keyed 0")]
    node.lead()
    answers, is_forgotten = node.keyed(), not node.replica.table.keyed.get(b"forgotten".ljust(16))
    node.close()

    assert answers == (GOLDEN / release / "keyed.txt").read_text().splitlines()
    assert {nonce for nonce in saved if not nonce.startswith(b"x ")} == {
        b"forgotten",
        b"order granted",
        b"order shared",
        b"order ended",
        b"order refused",
    }
    assert (waiters, is_forgotten) == (["waits"], True)


def test_cancelled_keys_stay_cancelled(tmp_path):
    """Those of "order" come from the snapshot, and those of "job" from the log."""
    node = LoneNode(copy_of(GOLDEN / "version-14" / "data", tmp_path))
    assert node.replica.table.keyed.get(b"x order late".ljust(16))
    node.lead()
    statuses = {
        node.ask(Op.ACQUIRE_KEYED, *fields)[1]
        for prefix in ("order", "job")
        for fields in cancelled_acquires(prefix)
    }
    node.close()

    assert statuses == {Status.CANCELLED}


@pytest.mark.parametrize("release", WITH_RUNS)
def test_jobs_have_the_same_runs_and_their_audit(release, tmp_path):
    """Those of "order" come from the snapshot, and those of "job" from the log."""
    runs = shown(copy_of(GOLDEN / release / "data", tmp_path / "runs"), "runs")

    assert runs == (GOLDEN / release / "runs.txt").read_text().splitlines()
    assert audited(release, tmp_path) >= {
        (operation, f"{prefix}/done", is_after)
        for operation in ("begin_run", "finish_run")
        for prefix, is_after in (("order", False), ("job", True))
    }


def audited(release, tmp_path):
    """Return the operation and resource of each audit row, and whether it follows the snapshot."""
    audit = reader.Directory(copy_of(GOLDEN / release / "data", tmp_path) / "audit")
    snapshot_index = expected(release)["opens_to"]["snapshot_index"]
    return {
        (row["operation"], row.get("resource"), row["index"] > snapshot_index)
        for record in reader.Follower(audit).poll()
        for row in rows_of(record)
    }


@pytest.mark.parametrize("release", WITH_KEYS)
def test_its_audit_shows_keys_before_and_after_the_snapshot(release, tmp_path):
    events = (
        ("put", "config"), ("put", "mutex/short"), ("delete", "mutex/expires"), ("delete", "mutex/revoked"),
        ("write_keys", "late"), ("grant_lease", None), ("revoke_lease", None), ("lease_end", None),
    )  # fmt: skip

    assert audited(release, tmp_path) >= {
        (operation, name and f"{prefix}/{name}", is_after)
        for operation, name in events
        for prefix, is_after in (("order", False), ("job", True))
    }


@pytest.mark.parametrize("release", WITH_CLAIMS)
def test_its_audit_shows_claims_before_and_after_the_snapshot(release, tmp_path):
    events = (
        ("acquire", "cache"), ("acquire", "gpus"), ("acquire", "from"), ("acquire", "to"),
        ("change_metadata", "leader"), ("force_release", "stuck"), ("deadlock", "x"),
    )  # fmt: skip

    assert audited(release, tmp_path) >= {
        (operation, f"{prefix}/{name}", is_after)
        for operation, name in events
        for prefix, is_after in (("order", False), ("job", True))
    }


@pytest.mark.parametrize("release", [name for name in RELEASES if name.startswith("version-")])
def test_replaying_the_log_reproduces_the_audit(release: str, tmp_path: Path) -> None:
    """Audit segments after the snapshot are deleted, and come back byte for byte: old entries have their old results."""
    audit = copy_of(GOLDEN / release / "data", tmp_path) / "audit"
    snapshot_index = expected(release)["opens_to"]["snapshot_index"]
    replayed = {
        name: digest
        for name, digest in files(audit).items()
        if name.endswith(".seg") and parse_name(name)[0] > snapshot_index
    }
    for name in replayed:
        (audit / name).unlink()

    shown(audit.parent, "locks")

    assert replayed
    assert {name: files(audit).get(name) for name in replayed} == replayed


@pytest.mark.parametrize("release", RELEASES)
def test_node_keeps_serving_from_a_golden_directory(release: str, tmp_path: Path) -> None:
    """The node leads in the next term, still has its locks, takes requests, and its audit stays one chain."""
    before = expected(release)["opens_to"]
    node = LoneNode(copy_of(GOLDEN / release / "data", tmp_path))
    node.lead()
    session = node.ask(Op.OPEN_SESSION, b"new" + bytes(13), 10_000)[3]
    held = node.ask(Op.ACQUIRE, session, 0, 1, "late:0", "me", 1_000, 0, None)
    free = node.ask(Op.ACQUIRE, session, 1, 1, "new", "me", 1_000, 0, None)
    locks, term = node.replica.table.lock_count, node.replica.raft.term
    node.close()

    report = verify(Directory(tmp_path / "data" / "audit"))
    assert (held[1], free[1], locks, term, report.damages, report.gaps) == (
        Status.HELD,
        Status.OK,
        before["counts"][0] + 1,
        before["term"] + 1,
        [],
        [],
    )


@pytest.mark.e2e
@pytest.mark.parametrize("release", RELEASES)
def test_a_server_starts_on_it(release: str, tmp_path: Path) -> None:
    """The real process, by its command, shows a client a lock that was taken before."""
    data = copy_of(GOLDEN / release / "data", tmp_path)
    ports = free_ports(3)
    server = subprocess.Popen(server_command(data, ports=ports), stderr=subprocess.PIPE, text=True)
    try:
        with Client([f"127.0.0.1:{ports[0]}"], request_timeout=60) as client:
            lock = client.get("late:0")
    finally:
        server.send_signal(signal.SIGTERM)
        _, said = server.communicate(timeout=30)

    assert (lock is not None and lock.owner, server.returncode) == ("owner", 0), said


@pytest.mark.slow
def test_a_golden_directory_is_not_made_again(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    """The script writes a new one, and refuses where one is: nothing of it changes."""
    monkeypatch.setattr(sys, "argv", ["golden_run", "v9.9", "--below", str(tmp_path)])
    first = main()
    kept = files(tmp_path)
    again = main()

    assert (first, again, files(tmp_path) == kept) == (0, 1, True)
    assert "is never made again" in capsys.readouterr().err


def test_a_changed_file_is_noticed(tmp_path: Path) -> None:
    """The comparison can fail: by a bit, by a file that is gone, by one too many."""
    data = copy_of(GOLDEN / RELEASES[0] / "data", tmp_path)
    known = files(data)
    vote = data / "vote-a"
    vote.write_bytes(bytes([vote.read_bytes()[0] ^ 1]) + vote.read_bytes()[1:])
    changed = files(data)
    (data / "vote-b").unlink()
    (data / "more").touch()

    assert ([changed == known, files(data).keys() ^ known.keys()]) == [False, {"vote-b", "more"}]
