"""A real Prometheus, configured as docs/monitoring.md says, scrapes the nodes, draws the dashboard and sees a node go."""

import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest
import yaml

from deploy import dashboard
from raftlock.client import Client
from tests.e2e.conftest import Cluster, free_ports
from tests.e2e.node import wait_until
from tests.tools import unavailable

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("prometheus"), pytest.mark.slow]
ROOT = Path(__file__).resolve().parents[2]
PATIENCE_S = 60.0


def as_documented(cluster: Cluster) -> dict[str, Any]:
    """Return the configuration that the document shows, with this cluster's nodes, scraped each second."""
    shown = re.search(
        r"```yaml\n(scrape_configs:.*?)```", (ROOT / "docs/monitoring.md").read_text(), re.S
    )
    assert shown is not None
    configuration: dict[str, Any] = yaml.safe_load(shown[1])
    (target,) = configuration["scrape_configs"][0]["static_configs"]
    assert len(target["targets"]) == len(cluster.ids)
    target["targets"] = [cluster.http(i).removeprefix("http://") for i in cluster.ids]
    return {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(ROOT / "deploy/alerts.yml")],
        **configuration,
    }


class Prometheus:
    """A running Prometheus, asked over its HTTP API."""

    def __init__(self, api: httpx.Client) -> None:
        self._api = api

    def query(self, expression: str) -> dict[str, float]:
        """Return each instance's value; that of a sum stands under "". Raise HTTPStatusError for a bad expression."""
        answer = self._api.get("/query", params={"query": expression}).raise_for_status()
        found = answer.json()["data"]["result"]
        return {series["metric"].get("instance", ""): float(series["value"][1]) for series in found}

    def becomes(self, expression: str, expected: dict[str, float]) -> None:
        """Assert that an expression has these values, now or soon."""
        until = time.monotonic() + PATIENCE_S
        found: dict[str, float] | None = None
        while found != expected:
            assert time.monotonic() < until, f"{expression} is {found}"
            time.sleep(0.2)
            found = self.query(expression)


def is_ready(address: str) -> bool:
    """Return whether Prometheus serves queries. It listens before it does, and answers 503."""
    try:
        return httpx.get(f"http://{address}/-/ready", timeout=10.0).is_success
    except httpx.TransportError:
        return False


@pytest.fixture
def prometheus(cluster: Cluster, tmp_path: Path) -> Iterator[Prometheus]:
    """Debian's Prometheus, which scrapes the cluster."""
    program = shutil.which("prometheus")
    if program is None:
        unavailable("prometheus is not installed (Debian: prometheus)")
    address = f"127.0.0.1:{free_ports(1)[0]}"
    (tmp_path / "prometheus.yml").write_text(yaml.safe_dump(as_documented(cluster)))
    with (tmp_path / "prometheus.log").open("wb") as log:
        process = subprocess.Popen(
            [
                program,
                f"--config.file={tmp_path / 'prometheus.yml'}",
                f"--storage.tsdb.path={tmp_path / 'series'}",
                f"--web.listen-address={address}",
            ],
            stdout=log,
            stderr=log,
        )
    try:
        wait_until(lambda: is_ready(address))
        with httpx.Client(base_url=f"http://{address}/api/v1", timeout=10.0) as api:
            yield Prometheus(api)
    finally:
        process.terminate()
        process.wait()


def test_prometheus_scrapes_the_expected_metrics(cluster: Cluster, prometheus: Prometheus) -> None:
    """Three targets, a lock that is held, the dashboard's panels, and the alert of a node that is killed."""
    instances = {i: cluster.http(i).removeprefix("http://") for i in cluster.ids}
    prometheus.becomes('up{job="raftlock"}', dict.fromkeys(instances.values(), 1.0))
    prometheus.becomes('sum(raftlock_serving{job="raftlock"})', {"": 1.0})

    with Client(cluster.endpoints) as client, client.lock("scraped"):
        prometheus.becomes("raftlock_locks", dict.fromkeys(instances.values(), 1.0))
    drawn = [t["expr"] for panel in dashboard.panels() for t in panel.get("targets", ())]
    for expression in drawn:
        prometheus.query(expression.replace("$__rate_interval", "1m"))

    cluster.kill(1)
    prometheus.becomes('ALERTS{alertname="RaftlockNodeDown"}', {instances[1]: 1.0})
