"""Runs programs/client.mjs, which times the JavaScript client inside Node.js."""

import json
import subprocess
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from bench.harness.process import DIE_WITH_PARENT, program
from bench.interfaces.runner import Sample, Side
from bench.interfaces.stage import Fixture, Target, plain
from bench.report.results import BenchError

SCRIPT = Path(__file__).with_name("programs") / "client.mjs"


def run(target: Target, job: Mapping[str, object], seconds: float) -> Sample:
    """Measure a single call or a closed loop. Raise BenchError for a wrong answer."""
    if (node := program("node")) is None:
        raise BenchError("Node.js is not installed")
    command = [*DIE_WITH_PARENT, node, str(SCRIPT), json.dumps({**job, "seconds": seconds})]
    done = subprocess.run(
        command, env=target.environment, capture_output=True, text=True, check=False
    )
    if "ERR_MODULE_NOT_FOUND" in done.stderr:
        raise BenchError(
            "the JavaScript client is not installed (npm ci in wire/clients/javascript)"
        )
    if done.returncode:
        raise BenchError(f"the JavaScript client failed: {done.stderr}")
    sample: Sample = json.loads(done.stdout)
    return sample


def loop(workers: int, cluster: Fixture[Target] = plain, *, contended: bool = False) -> Side:
    """Return what `loops.tasks` does, or with `contended` what `loops.contenders` does."""
    job = {"workers": workers, "contended": contended}
    return lambda stage: partial(run, stage.get(cluster), job)
