"""What lies in a class that cannot be read at once is named by a question, and comes back when it is asked for."""

import json
from pathlib import Path

import pytest
from botocore.stub import Stubber
from click.testing import CliRunner, Result

from raftlock.audit.shipping.shipper import Shipper
from raftlock.audit.stores.manifest import Shipped
from raftlock.audit.stores.restore import ThawCounts, thaw
from raftlock.audit.stores.s3 import BucketStore
from raftlock.cli.main import main
from tests.e2e.moto_store import MotoStore, moto
from tests.unit.audit.ship_kit import node
from tests.verification.s3_store import KEYS

pytestmark = pytest.mark.slow

__all__ = ["moto"]
DAY = ("--since", "2026-11-26", "--until", "2026-11-26T23:59:59Z")


def audit(moto: MotoStore, verb: str, *arguments: str) -> Result:
    """Run `raftlock audit …` on the store."""
    where = ("--from", "s3://cold/prod", "--endpoint", moto.endpoint, "--region", "us-east-1")
    return CliRunner(env=KEYS).invoke(main, ["audit", verb, *where, *arguments])


@pytest.fixture
def frozen(moto: MotoStore, tmp_path: Path) -> int:
    """Three days in a bucket, the second of which went to DEEP_ARCHIVE. Return how many objects that day has."""
    client = moto.client()
    client.create_bucket(Bucket="cold")
    Shipper(node(tmp_path), BucketStore(client, "cold", "prod/")).run_once()
    found = client.list_objects_v2(Bucket="cold", Prefix="prod/records/day=2026-11-26")["Contents"]
    for one in found:
        source = {"Bucket": "cold", "Key": one["Key"]}
        client.copy_object(
            Bucket="cold", Key=one["Key"], CopySource=source, StorageClass="DEEP_ARCHIVE"
        )
    return len(found)


def test_thaw_previews_restores_and_allows_queries_of_a_day(moto: MotoStore, frozen: int) -> None:
    """Only that day's objects are counted; nothing is asked for before --apply; then the question is answered."""
    refused = audit(moto, "query", *DAY)
    shown = json.loads(audit(moto, "thaw", *DAY, "--json").stdout)
    still = audit(moto, "query", *DAY).exit_code
    asked = json.loads(audit(moto, "thaw", *DAY, "--apply", "--json").stdout)
    after = json.loads(audit(moto, "thaw", *DAY, "--json").stdout)
    answered = audit(moto, "query", *DAY, "--format", "jsonl")

    assert (refused.exit_code, "with `raftlock audit thaw`" in refused.stderr, still) == (
        1,
        True,
        1,
    )
    assert [(one["frozen"], one["readable"], one["asked"]) for one in (shown, asked, after)] == [
        (frozen, 0, False),
        (frozen, 0, True),
        (0, frozen, False),
    ]
    assert (answered.exit_code, len(answered.stdout.splitlines()) > frozen) == (0, True)


def test_the_archive_tiers_of_intelligent_tiering_are_restored(moto: MotoStore) -> None:
    """Such an object keeps its class and has an ArchiveStatus. Its restore takes no Days. moto has no such tiers."""
    client, tiered = moto.client(), {"StorageClass": "INTELLIGENT_TIERING"}
    heads = {
        "frequent": tiered,
        "restoring": tiered
        | {"ArchiveStatus": "ARCHIVE_ACCESS", "Restore": 'ongoing-request="true"'},
        "archived": tiered | {"ArchiveStatus": "DEEP_ARCHIVE_ACCESS"},
    }
    request = {"GlacierJobParameters": {"Tier": "Bulk"}}
    objects = [Shipped(1, 1, "", "2026-11-26", 0, key, 10) for key in heads]

    with Stubber(client) as store:
        for key, head in heads.items():
            store.add_response("head_object", head, {"Bucket": "cold", "Key": key})
        store.add_response(
            "restore_object", {}, {"Bucket": "cold", "Key": "archived", "RestoreRequest": request}
        )
        found = thaw(client, "cold", "", objects, days=7, speed="bulk", should_request=True)
        store.assert_no_pending_responses()

    assert found == ThawCounts(readable=1, under_way=1, frozen=1, frozen_size=10)
