"""`etcdctl lock` and `elect`, and the commands that operators check a cluster with."""

import json
import signal
import uuid
from contextlib import ExitStack

import pytest

from tests.etcd.clients.installed import TIMEOUT_S, output_of, running
from tests.etcd.clusters import eventually, installed

pytestmark = pytest.mark.e2e


@pytest.fixture(scope="module")
def client():
    return f"etcdctl {output_of(installed('etcdctl'), 'version').split()[2]}"


@pytest.fixture
def etcdctl(cluster):
    endpoints = ",".join(cluster.endpoints)
    return installed("etcdctl"), "--endpoints", endpoints, "--command-timeout", "60s"


@pytest.fixture
def name():
    return uuid.uuid4().hex


def wait_for_contenders(etcdctl, name, count):
    def contenders():
        return output_of(*etcdctl, "get", "--prefix", "--keys-only", f"{name}/").split()

    eventually(lambda: len(contenders()) == count, f"{count} keys below {name}/")


def announcement(process):
    """Return the key and the value that a new holder prints."""
    return process.stdout.readline().strip(), process.stdout.readline().strip()


def test_locked_commands_run_one_at_a_time_with_growing_revisions(etcdctl, name, tmp_path):
    script = 'echo "$ETCD_LOCK_REV" >>log; sleep 0.1; echo done >>log'
    command = *etcdctl, "lock", "--ttl", "60", name, "--", "sh", "-c", script
    with ExitStack() as stack:
        holder = stack.enter_context(running(*etcdctl, "lock", "--ttl", "60", name))
        announcement(holder)
        waiters = [stack.enter_context(running(*command, cwd=tmp_path)) for _ in range(5)]
        wait_for_contenders(etcdctl, name, 6)
        assert not (tmp_path / "log").exists()
        holder.send_signal(signal.SIGINT)
        assert [waiter.wait(TIMEOUT_S) for waiter in waiters] == [0] * 5
    lines = (tmp_path / "log").read_text().split()
    assert lines[1::2] == ["done"] * 5
    revisions = [int(line) for line in lines[::2]]
    assert revisions == sorted(set(revisions))


def test_the_lock_of_a_killed_holder_passes_on(etcdctl, name):
    with running(*etcdctl, "lock", "--ttl", "5", name) as holder:
        first, _ = announcement(holder)
        with running(*etcdctl, "lock", "--ttl", "60", name) as waiter:
            wait_for_contenders(etcdctl, name, 2)
            holder.kill()
            second, _ = announcement(waiter)
            assert first.startswith(f"{name}/")
            assert second != first
            assert output_of(*etcdctl, "get", "--prefix", "--keys-only", name).split() == [second]


def test_candidates_lead_in_order_and_a_listener_sees_each(etcdctl, name):
    with ExitStack() as stack:
        listener = stack.enter_context(running(*etcdctl, "elect", "--listen", name))
        candidates = {}
        for proposal in ("first", "second", "third"):
            candidates[proposal] = stack.enter_context(running(*etcdctl, "elect", name, proposal))
            wait_for_contenders(etcdctl, name, len(candidates))
        for proposal, candidate in candidates.items():
            key, value = announcement(candidate)
            assert value == proposal
            assert announcement(listener) == (key, proposal)
            candidate.send_signal(signal.SIGINT)
            assert candidate.wait(TIMEOUT_S) == 0


def test_endpoint_health(cluster, etcdctl):
    found = json.loads(output_of(*etcdctl, "endpoint", "health", "--write-out", "json"))
    health = {node["endpoint"]: node["health"] for node in found}
    assert health == dict.fromkeys(cluster.endpoints, True)


def test_endpoint_status_names_the_leader(cluster, etcdctl):
    def status_agrees():
        found = json.loads(output_of(*etcdctl, "endpoint", "status", "--write-out", "json"))
        ids = {node["Endpoint"]: node["Status"]["header"]["member_id"] for node in found}
        assert len(set(ids.values())) == 3
        leaders = {node["Status"].get("leader") for node in found}
        return leaders == {ids[cluster.endpoint(cluster.leader())]}

    eventually(status_agrees, "all nodes to name the leader")


def test_member_list_has_every_endpoint(cluster, etcdctl):
    def lists_all():
        rows = [line.split(", ") for line in output_of(*etcdctl, "member", "list").splitlines()]
        found = {(status, url, learner) for _, status, _, _, url, learner in rows}
        return found == {("started", f"http://{at}", "false") for at in cluster.endpoints}

    eventually(lists_all, "three started members")
