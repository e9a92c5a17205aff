"""The tables of metrics, alerts and log events."""

import re

import yaml

from docs.generate import DOCS, table
from raftlock.telemetry.logs import EVENTS
from raftlock.telemetry.metrics import (
    CLIENT_REASONS,
    HTTP_REASONS,
    METRICS,
    PEER_REASONS,
    REDIS_REASONS,
    Metric,
)

ALERTS = DOCS.parent / "deploy" / "alerts.yml"


def sections() -> dict[str, str]:
    """Return the generated sections of monitoring.md."""
    return {
        "metrics": table(("Metric", "Type", "Meaning"), map(_metric, METRICS)),
        "refusal-reasons": table(("`reason`", "Ports", "Meaning"), _reasons()),
        "alerts": table(("Alert", "Severity", "Meaning"), _alerts()),
        "log-events": table(("Event", "Meaning"), ((f"`{e}`", text) for e, text in EVENTS.items())),
    }


def _metric(metric: Metric) -> tuple[str, str, str]:
    labels = "{" + ",".join(metric.labels) + "}" if metric.labels else ""
    return f"`{metric.name}{labels}`", metric.kind.value, metric.help


def _reasons() -> list[tuple[str, str, str]]:
    ports: dict[tuple[str, str], list[str]] = {}
    by_port = {
        "client": CLIENT_REASONS,
        "peer": PEER_REASONS,
        "HTTP": HTTP_REASONS,
        "Redis": REDIS_REASONS,
    }
    for port, reasons in by_port.items():
        for reason in reasons.items():
            ports.setdefault(reason, []).append(port)
    return [(f"`{name}`", ", ".join(ports[name, text]), text) for name, text in sorted(ports)]


def _alerts() -> list[tuple[str, str, str]]:
    groups = yaml.safe_load(ALERTS.read_text(encoding="utf-8"))["groups"]
    return [
        (f"`{rule['alert']}`", rule["labels"]["severity"], _plain(rule["annotations"]["summary"]))
        for group in groups
        for rule in group["rules"]
    ]


def _plain(template: str) -> str:
    """Replace each `{{ $labels.peer }}` by a placeholder, *peer*, and leave out optional parts."""
    template = re.sub(r"\{\{ with .*?\{\{ end \}\}", "", template)
    return re.sub(r"\{\{ \$(?:labels\.)?(\w+).*?\}\}", r"*\1*", template)
