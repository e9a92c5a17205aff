"""Spark reads what was shipped as it is: every record, with the same values as the command gives.

It needs `raftlock[spark]` and Java, and says so where it is skipped.
"""

import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from raftlock.audit.query.parquet_scan import Cost, RowFilter, answer
from raftlock.audit.shipping.shipper import Shipper
from raftlock.audit.stores.directory import FileStore
from tests.unit.audit.ship_kit import node

TEXT = """date_format(time, "yyyy-MM-dd'T'HH:mm:ss.SSSSSS'Z'")"""
"""What pyspark makes of a time in Python depends on the machine's zone."""


@pytest.fixture
def spark(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """A session in this machine's memory, which meets nobody else's."""
    sql = pytest.importorskip("pyspark.sql", reason="pyspark is not installed: raftlock[spark]")
    if shutil.which("java") is None:
        pytest.skip("Spark needs Java, and there is none")
    monkeypatch.setenv("SPARK_LOCAL_IP", "127.0.0.1")
    settings = {
        "spark.ui.enabled": "false",
        "spark.sql.session.timeZone": "UTC",
        "spark.sql.shuffle.partitions": "1",
        "spark.driver.memory": "512m",
    }
    session = sql.SparkSession.builder.master("local[1]").config(map=settings).getOrCreate()
    yield session
    session.stop()


@pytest.mark.filterwarnings("ignore")
def test_spark_reads_every_record(spark: Any, tmp_path: Path) -> None:
    """Numbers, texts, times and metadata, with day and hour as columns from the names of the directories."""
    tier = FileStore(tmp_path)
    Shipper(node(tmp_path / "node"), tier).run_once()
    names = ("index", "position", "operation", "status", "resource", "owner", "token", "metadata")

    frame = spark.read.parquet(f"{tmp_path}/records").orderBy("index", "position")
    found = [row.asDict() for row in frame.selectExpr("*", f"{TEXT} AS said").collect()]

    expected = list(answer(tier, RowFilter(), Cost()))
    assert [tuple(row[name] for name in names) for row in found] == [
        tuple(row.get(name) for name in names) for row in expected
    ]
    assert [row["said"] for row in found] == [row["time"] for row in expected]
    assert {(str(row["day"]), row["hour"]) for row in found} == {
        (row["time"][:10], int(row["time"][11:13])) for row in expected
    }
