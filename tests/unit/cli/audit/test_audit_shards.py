"""Audit commands on the directories and the store of a set. Its logs have the same tokens and sessions."""

import csv
import io
import json
import shutil

import pytest

from raftlock.audit.segments.chain import HOUR_US
from raftlock.audit.shards import LABEL, ShardLog, read_label, write_label
from raftlock.audit.stores.ages import parse_ages
from raftlock.audit.stores.lifecycle import rule_for
from raftlock.locks import Placement
from raftlock.server.audit.shard_label import ShardLabel
from raftlock_wire.requests import Shard
from raftlock_wire.shards import shard_of
from tests.unit.audit.ship_kit import files_of_days, node
from tests.unit.cli.test_command_line import raftlock


def run(*words):
    return raftlock(*map(str, words))


def directory(path, log, cluster):
    node(path / "audit", files_of_days(length=16, step_us=4 * HOUR_US, cluster=cluster * 32))
    if log is not None:
        write_label(path / "audit", log)
    return path


def ship(data, store):
    return run("audit", "ship", "--data", data, "--to", store, "--once", "--nice", 0)


def records(*words):
    result = run("audit", "query", "--format", "jsonl", *words)
    assert result.exit_code == 0, result.output
    return [json.loads(line) for line in result.stdout.splitlines()]


@pytest.fixture(scope="module")
def shipped(tmp_path_factory):
    folder = tmp_path_factory.mktemp("set")
    for number, cluster in enumerate("ab"):
        data = directory(folder / f"shard-{number}/node-1", ShardLog("s", 2, number), cluster)
        assert ship(data, folder / "store").exit_code == 0
    directory(folder / "plain", None, "c")
    return folder


@pytest.fixture
def store(shipped, tmp_path):
    """A copy that a test may change."""
    return shutil.copytree(shipped / "store", tmp_path / "store")


def test_every_source_gives_each_shards_records_once_by_time(shipped):
    alone = records("--data", shipped / "plain")
    store, data = ("--from", shipped / "store"), ("--data", shipped)

    for source in (store, data, store + data):
        found = records(*source)
        assert [row["time"] for row in found] == sorted(row["time"] for row in alone * 2)
        for number in (0, 1):
            its = [row for row in found if row["shard"] == number]
            assert its == [{"shard": number, "generation": 0, **row} for row in alone]


def test_every_format_names_the_shard(shipped, tmp_path):
    import pyarrow.parquet as pq

    query = ("audit", "query", "--from", shipped / "store")
    shards = [row["shard"] for row in records(*query[2:])]
    run(*query, "--format", "parquet", "--out", tmp_path / "out")
    rows = list(csv.DictReader(io.StringIO(run(*query, "--format", "csv").stdout)))
    table = [line.split()[1] for line in run(*query).stdout.splitlines()]

    assert pq.read_table(tmp_path / "out")["shard"].to_pylist() == shards
    assert [int(row["shard"]) for row in rows] == shards
    assert not any("generation" in row["detail"] for row in rows)
    assert table == ["shard", *map(str, shards)]


def test_sql_report_and_tail_cover_the_set(shipped):
    each = len(records("--data", shipped / "plain"))
    statement = "select shard, count(*) n from records group by 1 order by 1"
    counted = run(
        "audit", "sql", statement, "--from", shipped / "store", "--data", shipped, "--json"
    )
    report = json.loads(run("audit", "report", "--data", shipped, "--json").stdout)
    tail = run("audit", "tail", "--data", shipped, "-n", each * 2 - 1).stdout.splitlines()

    assert json.loads(counted.stdout) == [{"shard": 0, "n": each}, {"shard": 1, "n": each}]
    assert [one["records"] for one in report["shards"]] == [each, each]
    assert [json.loads(line)["shard"] for line in tail] == [
        row["shard"] for row in records("--data", shipped)[1:]
    ]


def a_held_name(shipped):
    granted = records("--data", shipped / "plain", "--operation", "acquire")
    return next(row["resource"] for row in granted if row["status"] == "OK")


def test_a_name_is_read_from_its_shard_alone(shipped):
    name = a_held_name(shipped)
    store, home = ("--from", shipped / "store"), shard_of(name, 2)
    elsewhere = run("history", name, "--data", shipped / f"shard-{1 - home}")

    assert {row["shard"] for row in records(*store, "--resource", name)} == {home}
    assert (
        run("history", name, *store).stdout
        == run("history", name, "--data", shipped / "plain").stdout
    )
    assert (elsewhere.exit_code, f"shard {home} has no records in" in elsewhere.stderr) == (1, True)


def test_a_replaced_shard_ships_beside_its_predecessor_and_no_hold_spans_both(
    shipped, store, tmp_path
):
    name = a_held_name(shipped)
    new = directory(tmp_path / "new", ShardLog("s", 2, shard_of(name, 2), 1), "d")
    one_life = json.loads(run("history", name, "--data", shipped / "plain", "--json").stdout)
    ended = [one | {"end": one["end"].replace("open", "unknown")} for one in one_life]

    assert f"shipped records/shard={shard_of(name, 2)}/generation=1/day=" in ship(new, store).stdout
    assert ended != one_life
    assert json.loads(run("history", name, "--from", store, "--json").stdout) == ended + one_life
    assert "it replaced an earlier cluster" in run("history", name, "--data", new).stderr


def test_a_shard_without_records_is_named(shipped, tmp_path):
    store, page = tmp_path / "store", tmp_path / "page.html"
    ship(shipped / "shard-0", store)

    report = run("audit", "report", "--from", store, "--json", "--html", page)
    verified = json.loads(run("audit", "verify", "--from", store, "--json").stdout)

    assert json.loads(report.stdout)["missing"] == [{"shard": 1, "first": 1, "last": None}]
    assert "Shard 1 has no records" in page.read_text()
    assert "shard 1 has no records" in run("audit", "query", "--from", store).stderr
    assert "no records of shard 1" in run("audit", "tail", "--data", shipped / "shard-0").stderr
    assert (verified["ok"], verified["complete"]) == (True, False)


@pytest.mark.parametrize("log", [None, ShardLog("other", 2, 1, 1), ShardLog("s", 2, 1)], ids=str)
def test_another_cluster_or_set_is_kept_apart(store, tmp_path, log):
    data = directory(tmp_path / "other", log, "e")
    before = sorted(store.rglob("*"))

    assert ship(data, store).exit_code == 4
    assert sorted(store.rglob("*")) == before
    assert run("audit", "query", "--from", store, "--data", data).exit_code == 2


def test_a_set_does_not_ship_into_an_unsharded_store(shipped, tmp_path):
    assert ship(shipped / "plain", tmp_path).exit_code == 0
    assert ship(shipped / "shard-0", tmp_path).exit_code == 4


def test_a_shard_ships_nothing_before_it_has_joined(tmp_path):
    data = directory(tmp_path / "data", ShardLog("", 2, 0), "a")

    assert (ship(data, tmp_path / "store").exit_code, (tmp_path / "store").exists()) == (0, False)


def test_one_lifecycle_rule_covers_all_records_and_nothing_else(store):
    prefix = rule_for("", parse_ages([], 30, ""))["Filter"]["Prefix"]
    keys = [str(path.relative_to(store)) for path in store.rglob("*") if path.is_file()]

    assert {(key.startswith(prefix), key.endswith(".parquet")) for key in keys} == {
        (True, True),
        (False, False),
    }


def test_verify_names_a_damaged_object_by_its_real_key(shipped, store):
    assert run("audit", "verify", "--from", store, "--compare", "--data", shipped).exit_code == 0
    damaged = min((store / "records/shard=1").rglob("*.parquet"))
    damaged.write_bytes(damaged.read_bytes()[:-1])

    result = run("audit", "verify", "--from", store, "--json")

    assert [one["ok"] for one in json.loads(result.stdout)["shards"]] == [True, False]
    assert (result.exit_code, str(damaged.relative_to(store)) in result.stderr) == (1, True)


def test_the_anchor_file_reveals_a_shard_that_was_deleted_whole(store, tmp_path):
    verify = ("audit", "verify", "--from", store, "--anchor-file", anchors := tmp_path / "anchors")
    assert run(*verify).exit_code == 0
    anchors.write_bytes(b"\xef\xbb\xbf" + anchors.read_bytes().replace(b"\n", b"\r\n"))
    assert run(*verify, "--shard", 0).exit_code == 0
    for folder in store.glob("*/shard=1"):
        shutil.rmtree(folder)

    assert (run(*verify).exit_code, run(*verify[:4]).exit_code) == (1, 0)


def test_commands_for_one_log_ask_which(shipped, store):
    give_up = ("audit", "give-up", "2-3", "--to", store, "--reason", "test")

    assert "choose one with --shard" in run(*give_up).stderr
    assert "already has a manifest" in run(*give_up, "--shard", 1).stderr
    assert "--shard" in run("audit", "verify", "--from", store, "--anchor", "0" * 64).stderr
    assert "has several shards" in run("audit", "restore", "--data", shipped, "--at", 1).stderr


def test_a_label_survives_the_replay_after_a_restart_but_not_wrong_settings(tmp_path):
    def started(placement):
        ShardLabel(tmp_path).follow(placement, lambda: 0)
        return read_label(tmp_path)

    shards = (Shard("a", 0, 0, (), ()), Shard("b", 3, 0, (), ()))
    assert started(Placement(1, 2)) == ShardLog("", 2, 1)
    assert started(None) is None
    (tmp_path / LABEL).write_text("")
    assert started(Placement(1, 2, None, "s", shards)) == ShardLog("s", 2, 1, 3)
    assert started(Placement(1, 2)) == ShardLog("s", 2, 1, 3)
