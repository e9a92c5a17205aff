"""Shipping to S3: over a store's outages, over kill -9, by several shippers at once, from a real cluster."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from raftlock.audit.segments.reader import Directory
from raftlock.audit.shipping.backoff import BACKOFF_MAX_S
from raftlock.audit.shipping.shipper import Shipper
from raftlock.audit.stores.put_options import BANDWIDTH_MIN
from raftlock.cli.main import main
from raftlock.client import Client
from tests.e2e.clock import clocked
from tests.e2e.conftest import Cluster
from tests.e2e.moto_store import moto
from tests.e2e.s3 import Store, new_bucket, s3, store
from tests.e2e.scrape import settled
from tests.e2e.test_audit import fill, wait_for
from tests.unit.audit.ship_kit import FEW, MemoryTier, contents, files_of_days, node
from tests.verification.s3_store import REGION, S3Store

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("s3"), pytest.mark.slow]
__all__ = ["moto", "s3", "store"]
TWO_DAYS = files_of_days(length=110)


class Place:
    """A bucket of its own, and the commands on it."""

    def __init__(self, store: Store, *, versions: bool = False) -> None:
        self.store = store
        self.bucket = new_bucket(store)
        self.client = store.client()
        if versions:
            self.client.put_bucket_versioning(
                Bucket=self.bucket, VersioningConfiguration={"Status": "Enabled"}
            )
        self.url = f"s3://{self.bucket}/prod"

    def arguments(self, verb: str, *more: str | Path) -> list[str]:
        """Return a command on it, without the program's name."""
        which = "--to" if verb in ("ship", "init-bucket") else "--from"
        place = (which, self.url, "--endpoint", self.store.endpoint, "--region", REGION)
        # Commands run in the tests' process: it must not get slower with each, nor the nodes that it starts.
        nice = ("--nice", "0") if verb == "ship" else ()
        return ["audit", verb, *place, *nice, *map(str, more)]

    def run(self, verb: str, *more: str | Path) -> Result:
        """Run a command to its end, in this process: a new one would load a hundred megabytes first."""
        return CliRunner().invoke(main, self.arguments(verb, *more))

    @contextmanager
    def running(self, verb: str, *more: str | Path) -> Iterator[subprocess.Popen[str]]:
        """Run a command beside the test; kill it at the end. pytest shows what it said if the test fails."""
        command = [sys.executable, "-m", "raftlock.cli.main", *self.arguments(verb, *more)]
        with subprocess.Popen(command, text=True) as process:
            try:
                yield process
            finally:
                process.kill()

    def keys(self) -> list[str]:
        """Return the names under the prefix."""
        listing = self.client.list_objects_v2(Bucket=self.bucket, Prefix="prod/")
        return [one["Key"].removeprefix("prod/") for one in listing.get("Contents", ())]

    def objects(self) -> dict[str, bytes]:
        """Return what is under the prefix."""
        return {
            key: self.client.get_object(Bucket=self.bucket, Key=f"prod/{key}")["Body"].read()
            for key in self.keys()
        }

    def wait_for_objects(self, count: int) -> None:
        """Wait for each object in turn: a shipper that is stuck fails, and one on a slow machine does not.

        Only names are asked for: reading all objects again and again takes the store's time from the shipper.
        """
        while (had := len(self.keys())) < count:
            wait_for(
                lambda had=had: len(self.keys()) > had,
                f"nothing is shipped after {had} of {count} objects",
                paused_s=BACKOFF_MAX_S,
            )


def data_of(folder: Path, files: dict[str, bytes] | None = None) -> Path:
    """Return a data directory with these segments, or with three days of them."""
    node(folder / "audit", files)
    return folder


def shipped_whole(data: Path) -> dict[str, bytes]:
    """Return what a store holds that nothing happened to."""
    tier = MemoryTier()
    Shipper(Directory(data / "audit"), tier).run_once()
    return contents(tier)


def ok(done: Result) -> Any:
    """Return a command's JSON."""
    assert done.exit_code == 0, done.stderr
    return json.loads(done.stdout)


def test_a_killed_shipper_and_a_paused_store_lose_nothing(s3: S3Store, tmp_path: Path) -> None:
    """kill -9 in the middle, with the store hanging, and then two shippers at once: each object once, as it must be."""
    place, data = Place(s3), data_of(tmp_path)
    expected = shipped_whole(data)
    # It takes half a minute for all of it, or it might be done before the store is paused.
    slowly = ("--bandwidth", str(BANDWIDTH_MIN))
    with place.running("ship", "--data", data, "--every", "1s", *slowly) as shipper:
        place.wait_for_objects(4)
        s3.do("pause")
        shipper.kill()
        shipper.wait()
    s3.do("resume")
    half = len(place.keys())

    with (
        place.running("ship", "--data", data, "--once") as one,
        place.running("ship", "--data", data, "--once") as two,
    ):
        place.wait_for_objects(len(expected))
        codes = [one.wait(timeout=120), two.wait(timeout=120)]

    assert codes == [0, 0]
    assert half < len(expected)
    assert place.objects() == expected
    lag = ok(place.run("ship", "--data", data, "--status", "--json"))
    assert lag == {"segments": 0, "bytes": 0, "seconds": 0.0}


def test_a_shipper_outlasts_an_outage(s3: S3Store, tmp_path: Path) -> None:
    """While the store is down it says so and tries again; `--once` gives up with 69; then everything is shipped."""
    place, data, metrics = Place(s3), data_of(tmp_path, FEW), tmp_path / "ship.prom"
    expected = shipped_whole(data)
    s3.do("stop")
    try:
        down = place.run("ship", "--data", data, "--once")
        with place.running("ship", "--data", data, "--every", "1s", "--metrics", metrics):
            wait_for(metrics.exists, "no failure was counted")
            failed = metrics.read_text()
            s3.do("start")
            place.wait_for_objects(len(expected))
            wait_for(lambda: "lag_segments 0\n" in metrics.read_text(), "the lag stays")
    finally:
        s3.do("start")

    assert (down.exit_code, "retrying in" in down.stderr) == (69, True)
    assert "raftlock_audit_ship_failures_total 0\n" not in failed
    assert place.objects() == expected
    report = ok(place.run("verify", "--json", "--compare", "--data", data))
    assert (report["ok"], report["compared"]) == (True, len(FEW))


@pytest.mark.parametrize("versions", [False, True])
def test_conflicting_object_raises_an_alarm_and_is_not_overwritten(
    store: Store, tmp_path: Path, versions: bool
) -> None:
    """An object that was altered is found by verify; one that is another node's is exit 4; the bytes stay."""
    place, data = Place(store, versions=versions), data_of(tmp_path / "a", TWO_DAYS)
    ok(place.run("ship", "--data", data, "--once", "--json"))
    expected = shipped_whole(data)
    key = sorted(expected)[-1]
    other = data_of(tmp_path / "b", files_of_days(seed=2, length=110))
    foreign = place.run("ship", "--data", other, "--once")
    place.client.put_object(Bucket=place.bucket, Key=f"prod/{key}", Body=b"rewritten")

    altered = place.run("verify", "--json")

    assert foreign.exit_code == 4
    assert altered.exit_code == 1
    wrong = json.loads(altered.stdout.splitlines()[0])["problems"]
    assert {one["key"] for one in wrong} == {key}
    assert place.objects() == {**expected, key: b"rewritten"}


def test_a_removed_object_and_a_removed_manifest_are_noticed(store: Store, tmp_path: Path) -> None:
    """verify names what is gone, and passes again when the shipper has put it back."""
    place, data = Place(store), data_of(tmp_path, FEW)
    ok(place.run("ship", "--data", data, "--once", "--json"))
    keys = sorted(place.objects())
    gone = next(key for key in keys if "2026-11-26" in key and key.startswith("records"))
    manifest = next(key for key in keys if key.startswith("manifests"))

    def problems_without(key: str) -> Sequence[str]:
        place.client.delete_object(Bucket=place.bucket, Key=f"prod/{key}")
        done = place.run("verify", "--json")
        assert done.exit_code == 1
        return [one["key"] for one in json.loads(done.stdout.splitlines()[0])["problems"]]

    object_problems = problems_without(gone)
    again = ok(place.run("ship", "--data", data, "--once", "--json"))
    whole = place.run("verify")
    manifest_problems = problems_without(manifest)

    assert gone in object_problems
    assert (again["shipped"], whole.exit_code) == ([gone], 0)
    assert any("2026-11-26" in key and key.startswith("manifests") for key in manifest_problems)


def test_lifecycle_rules_are_previewed_and_applied_idempotently(
    store: Store, tmp_path: Path
) -> None:
    """Without --apply nothing changes; with it our rule stands beside the others; again there is nothing to do.

    A node's configuration says the same as flags do.
    """
    place = Place(store)
    theirs = {
        "ID": "theirs",
        "Status": "Enabled",
        "Filter": {"Prefix": "x/"},
        "Expiration": {"Days": 3},
    }
    place.client.put_bucket_lifecycle_configuration(
        Bucket=place.bucket, LifecycleConfiguration={"Rules": [theirs]}
    )
    flags = ("--json", "--move", "30:STANDARD_IA", "--move", "90:GLACIER_IR", "--expire", "400")

    def rules() -> list[str]:
        found = place.client.get_bucket_lifecycle_configuration(Bucket=place.bucket)["Rules"]
        return sorted(rule["ID"] for rule in found)

    shown = (ok(place.run("init-bucket", *flags)), rules())
    done = (ok(place.run("init-bucket", *flags, "--apply")), rules())
    again = ok(place.run("init-bucket", *flags, "--apply"))
    config = tmp_path / "raftlock.toml"
    config.write_text(
        'audit_move = "30:STANDARD_IA 90:GLACIER_IR"\naudit_expire = 400\naudit_tier = "s3://b"'
    )
    by_config = ok(place.run("init-bucket", "--json", "--config", str(config)))

    assert (shown[0]["changes"], shown[0]["applied"], shown[1]) == (True, False, ["theirs"])
    assert (done[0]["applied"], done[1]) == (True, ["raftlock-audit prod/records/", "theirs"])
    assert (again["changes"], again["applied"]) == (False, False)
    assert (by_config["changes"], by_config["after"]) == (False, again["after"])


@pytest.fixture(scope="module")
def worked(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Cluster, int]]:
    """A cluster whose nodes have all finished the same segments, and the token of a lock that was held before."""
    with clocked(tmp_path_factory.mktemp("worked")) as clock:
        cluster = clock.cluster
        with (
            Client(cluster.endpoints, owner="me") as client,
            client.lock("order:7", ttl=10) as lock,
        ):
            held = lock.token
        for _ in range(2):
            fill(cluster.endpoint(asyncio.run(cluster.leader())), 5)
            clock.hour()
        settled(cluster)
        yield cluster, held


def test_a_clusters_records_are_found_in_the_store(
    worked: tuple[Cluster, int], store: Store
) -> None:
    """What clients did on a real cluster is found by resource, owner and token, whichever nodes shipped it."""
    place, (cluster, token) = Place(store), worked
    folders = [cluster.folder / f"node-{node_id}" for node_id in cluster.ids]

    shipped = [ok(place.run("ship", "--once", "--json", "--data", folder)) for folder in folders]

    assert [len(one["shipped"]) for one in shipped][1:] == [0, 0]
    assert [one["there"] for one in shipped[1:]] == [len(shipped[0]["shipped"])] * 2
    for folder in folders:
        assert ok(place.run("verify", "--json", "--compare", "--data", folder))["ok"]
    for asked in (("--resource", "order:7"), ("--token", str(token)), ("--prefix", "order:")):
        rows = ok(place.run("query", *asked, "--format", "json"))
        told = [(row["operation"], row["status"], row["token"]) for row in rows]
        assert told == [("acquire", "OK", token), ("release", "OK", token)]


def test_queries_give_the_same_results_from_store_and_node(store: Store, tmp_path: Path) -> None:
    """Records, counts by SQL and the report: read through S3, and from the segments that were shipped."""
    place, data = Place(store), data_of(tmp_path, TWO_DAYS)
    ok(place.run("ship", "--once", "--json", "--data", data))
    count = "select operation, count(*) as n from records group by 1 order by 1"
    asked: Sequence[tuple[str, ...]] = (
        ("query", "--resource", "a", "--format", "json"),
        ("sql", count, "--json"),
        ("report", "--json"),
    )

    from_store = [ok(place.run(*one)) for one in asked]
    from_node = [
        ok(CliRunner().invoke(main, ["audit", *one, "--data", str(data)])) for one in asked
    ]

    assert all(from_store)
    assert from_store == from_node
