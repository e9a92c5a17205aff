"""Patroni with two PostgreSQL servers: it fails over when it should, and only then."""

import time

import pytest

from tests.etcd.clients.installed import output_of, python_program, python_version_of
from tests.etcd.clients.patroni import SCOPE, TTL_S, patiently, primary_and_replica

pytestmark = pytest.mark.e2e


@pytest.fixture
def client():
    return f"Patroni {python_version_of('patroni')}"


@pytest.fixture
def members(own_cluster, tmp_path):
    with primary_and_replica(own_cluster.endpoints, tmp_path) as (primary, replica):
        primary.sql("create table notes as select 'first' as note")
        wait_for_notes(replica, 1)
        yield primary, replica


def wait_for_notes(member, count):
    def has_them():
        exists = member.sql("select to_regclass('notes')")
        return exists and member.sql("select count(*) from notes") == str(count)

    patiently(has_them, f"{count} rows on {member.name}")


def test_the_primary_stays_while_leaders_are_killed(own_cluster, members, record_property):
    primary, replica = members
    timeline = primary.status("primary")["timeline"]
    kills, writes, began = 3, 0, time.monotonic()
    for _ in range(kills):
        leader = own_cluster.leader()
        own_cluster.kill(leader)
        # Longer than the TTL, so the leader key survives only if it is renewed without that node.
        until = time.monotonic() + TTL_S + 5
        while time.monotonic() < until:
            primary.status("primary")
            primary.sql("insert into notes values ('more')")
            writes += 1
            time.sleep(0.25)
        own_cluster.start(leader)
        own_cluster.wait_until_serving(leader)
    assert primary.status("primary")["timeline"] == timeline
    assert "demot" not in primary.log.read_text().lower()
    wait_for_notes(replica, 1 + writes)
    record_property(
        "observed",
        f"kept its primary through {kills} kills of the leader in {time.monotonic() - began:.0f} s; "
        f"all {writes} writes succeeded",
    )


def test_the_replica_takes_over_from_a_killed_primary(members, record_property):
    primary, replica = members
    began = time.monotonic()
    primary.kill()
    replica.wait_until("primary")
    patiently(lambda: replica.sql("select pg_is_in_recovery()") == "f", "the promotion")
    replica.sql("insert into notes values ('after the failover')")
    took_s = time.monotonic() - began
    wait_for_notes(replica, 2)
    record_property("observed", f"failover: writable after {took_s:.1f} s (ttl {TTL_S} s)")


def test_a_switchover_swaps_the_roles(members, record_property):
    primary, replica = members
    patronictl = python_program("patronictl"), "--config-file", primary.config
    patiently(lambda: "streaming" in output_of(*patronictl, "list"), "the replica to be listed")
    began = time.monotonic()
    printed = output_of(*patronictl, "switchover", SCOPE, "--candidate", replica.name, "--force")
    assert "Successfully switched over" in printed
    patiently(lambda: replica.sql("select pg_is_in_recovery()") == "f", "the promotion")
    replica.sql("insert into notes values ('after the switchover')")
    took_s = time.monotonic() - began
    primary.wait_until("replica")
    wait_for_notes(primary, 2)
    record_property("observed", f"switchover: writable {took_s:.1f} s after starting patronictl")
