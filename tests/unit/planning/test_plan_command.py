"""`raftlock plan` as a user runs it, with round constants."""

import json
import re
from dataclasses import replace
from pathlib import Path

import jsonschema
import pytest
import yaml
from click.testing import CliRunner

from raftlock.cli.main import main
from raftlock.planning.files import constants_toml, read_constants
from tests.unit.planning.round_numbers import CONSTANTS

CHART = Path(__file__).parents[3] / "deploy" / "helm" / "raftlock"
LOAD = ("--ops-per-second", "30k", "--peak", "100k", "--locks", "4M")
HTTP = ("--via", "http", "--clients", "2M", "--hold", "30s", "--regions", "3")
OLD_PRICES = (
    "node_gb_month = 0.16\nwarm_gb_month = 0\ncold_gb_month = 0\nput_1000 = 0\nmove_1000 = 0\n"
)


@pytest.fixture
def plan(tmp_path):
    file = tmp_path / "round.toml"
    file.write_text(constants_toml(CONSTANTS, "a test"))
    return lambda *words: CliRunner().invoke(
        main, ["plan", "--constants", *map(str, (file, *words))]
    )


def values(result):
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


def test_text_and_json_agree(plan):
    found, text = values(plan(*LOAD, "--json")), plan(*LOAD).stdout

    assert text.startswith(
        f"9 shards on {found['machines']} machines, ${found['dollars_per_month']:,.0f} a month (computed"
    )
    assert found["dollars_per_month"] == pytest.approx(sum(found["dollars"].values()), abs=0.03)
    assert (found["shards"], found["connections"], found["notes"]) == (9, 9_000, [])
    assert found["extrapolated"] == ["11,111 ops/s"]
    assert all(one in " ".join(text.split()) for one in found["assumptions"])


def test_the_shipped_constants_make_a_plan():
    result = CliRunner().invoke(
        main, ["plan", "--ops-per-second", "0.5", "--clients", "1", "--json"]
    )

    assert (values(result)["shards"], values(result)["machines"]) == (1, 3)


@pytest.mark.parametrize(
    "typed",
    [
        "1100000",
        "1,100,000",
        "1 100 000",
        "1_100_000",
        "1.1M",
        "1.1m",
        " 1100K\r\n",
        "1.1e6",
        "1.1 million",
    ],
)
def test_numbers_are_read_as_people_type_them(plan, typed):
    found = values(plan("--ops-per-second", 5, "--locks", typed, "--json"))

    assert found["workload"]["locks"] == 1_100_000


@pytest.mark.parametrize(
    ("words", "says"),
    [
        *((("--locks", bad), "is not a whole number above 0") for bad in ("1,5", "1.5", "0", "-1", "inf", "k", "", "1e999", "5x")),
        (("--peak", "3"), "it is a rate too, not a factor"),
        (("--hold", "soon"), "is not a duration"),
        (("--latency", "10"), "is too long"),
        (("--via", "http", "--session-ttl", "60"), "does not apply to --via http"),
        (("--layout", "global", "--regions", "2"), "at least 3 --regions"),
        (("--layout", "global", "--regions", "3", "--zones", "1"), "--zones does not apply"),
        (("--retention", f"cold={'9' * 400}y"), "at most 100y"),
        (("--save", "x"), "--save needs --calibrate"),
        (("--prices", "absent.toml"), "absent.toml: No such file"),
        (("--values", "absent/v.yaml"), "cannot be written"),
    ],
)  # fmt: skip
def test_bad_input_says_what_is_wrong(plan, words, says):
    result = plan("--ops-per-second", "50", *words)

    assert (result.exit_code, result.stdout) == (2, "")
    assert says in result.stderr


def test_the_rate_is_required(plan):
    assert "--ops-per-second is required" in plan("--locks", 5).stderr


def test_a_load_that_no_set_can_carry_is_refused(plan, tmp_path):
    result = plan("--ops-per-second", "1M", "--values", tmp_path / "v.yaml", "--json")

    assert (result.exit_code, (tmp_path / "v.yaml").exists()) == (1, False)
    assert "even with 64 shards" in json.loads(result.stdout)["error"]


def test_many_native_clients_do_not_fit_and_are_pointed_to_http(plan):
    result = plan(*LOAD, "--clients", "2M")

    assert (result.exit_code, result.stdout) == (1, "")
    assert "try --via http" in result.stderr


def test_locks_and_holds_that_disagree_are_planned_side_by_side(plan):
    first, text = values(plan(*LOAD, *HTTP, "--json")), plan(*LOAD, *HTTP).stdout
    second = first["other_reading"]
    alone = values(plan(*LOAD, *HTTP[:4], *HTTP[6:], "--json"))
    rows = [re.split(r"\s{2,}", line.strip()) for line in text.splitlines()]

    assert ["if locks are held for 30 s", "if 4,000,000 locks are held"] in rows
    assert [
        "locks",
        "450,000, with room for 4,000,000",
        "4,000,000, with room for 4,000,000",
    ] in rows
    assert ["renewals", "0/s", "400,000/s in 200,000 requests/s"] in rows
    assert ["per month", *(f"${one['dollars_per_month']:,.0f}" for one in (first, second))] in rows
    assert (alone["dollars"], alone["other_reading"]) == (second["dollars"], None)


def test_a_second_reading_that_does_not_fit_is_reported(plan):
    found = values(
        plan("--ops-per-second", 50, "--locks", "100M", "--hold", 30, "--ttl", 5, "--json")
    )

    assert found["other_reading"] is None
    assert "does not fit if 100,000,000 locks are held" in found["notes"][1]


def test_a_constants_file_overrides_only_what_it_states(tmp_path):
    file = tmp_path / "some.toml"
    file.write_text("crowding = 1.5\n[wal_bytes]\nentry = 2\n[assumed]\nfsync_s = 0.004\n")
    shipped = read_constants()

    assert read_constants(file) == replace(shipped, assumed=replace(shipped.assumed, fsync_s=0.004))


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_one_price_file_serves_both_commands(plan, tmp_path, encoding):
    old, new = tmp_path / "old.toml", tmp_path / "new.toml"
    old.write_text(OLD_PRICES, encoding=encoding, newline="\r\n")
    new.write_text(OLD_PRICES + "core_month = 0\nmemory_gib_month = 0\n")

    for file in (old, new):
        # At this rate both expect one operation in each log entry.
        words = ("--ops-per-second", "20", "--prices", str(file), "--json")
        found = values(plan(*words))
        audit = values(CliRunner().invoke(main, ["audit", "estimate", *words]))

        assert found["dollars"]["audit"] == audit["ours"]["dollars"] > 0
        assert (found["dollars"]["machines"] == 0) == (file is new)


def test_constants_survive_saving_and_damage_is_named(plan, tmp_path):
    file = tmp_path / "round.toml"
    assert read_constants(file) == CONSTANTS

    file.write_text(file.read_text().replace("lock = 300.0", "lock = nan"))

    assert "memory.lock must be a number" in plan(*LOAD).stderr


@pytest.mark.parametrize(
    "words",
    [
        (),
        ("--regions", 3),
        ("--regions", 3, "--layout", "global"),
        ("--clients", "2M", "--zones", 1, "--shards-per-client", 1, "--session-ttl", 300),
        HTTP,
    ],
)
def test_the_values_fit_the_chart(plan, tmp_path, words):
    found = values(plan(*LOAD, *words, "--values", tmp_path / "v.yaml", "--json"))
    ours = yaml.safe_load((tmp_path / "v.yaml").read_text())
    merged = yaml.safe_load((CHART / "values.yaml").read_text())
    merged["image"]["repository"] = "raftlock"
    for key, value in ours.items():
        if key == "gateway":
            counts = [value["autoscaling"][f"{end}Replicas"] * 3 for end in ("min", "max")]
            assert counts == [found["http"]["gateways_min"], found["http"]["gateways_max"]]
        merged[key] = merged[key] | value if isinstance(value, dict) else value

    jsonschema.validate(merged, json.loads((CHART / "values.schema.json").read_text()))
    assert ours.get("gateway", {}).get("enabled", False) == (words == HTTP)
    assert ours["shards"] * found["sets"] == found["shards"]
    assert ours["resources"]["limits"]["memory"] == f"{found['node']['memory_bytes'] >> 20}Mi"
    assert ours["config"].get("connections_max", 20_000) > found["shard"]["peak"]["clients"]


def test_only_an_unedited_values_file_is_replaced(plan, tmp_path):
    file = tmp_path / "v.yaml"
    plan("--ops-per-second", 5, "--values", file)
    plan(*LOAD, "--values", file)
    assert "shards: 9\n" in file.read_text()
    edited = file.read_text().replace("replicas: 3", "replicas: 5")
    file.write_text(edited)

    result = plan(*LOAD, "--values", file)

    assert (result.exit_code, file.read_text()) == (2, edited)
