"""Warnings about strangers are bounded: they cannot fill the disk."""

import logging

import pytest

from raftlock.server.log_throttle import LogThrottle


def test_flood_is_limited_to_ten_lines_a_second_plus_a_count(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """Of 1,000 of a kind within a second ten are logged, and the next line says how many were left out."""
    now_s = [0.0]
    complaints = LogThrottle(clock=lambda: now_s[0])
    with caplog.at_level(logging.WARNING, logger="raftlock.node"):
        for number in range(1_000):
            complaints.warn("client_refused", why=number)
        complaints.warn("peer_refused", why="another kind")
        now_s[0] = 1.0
        complaints.warn("client_refused", why="later")

    said = [(vars(record)["event"], vars(record)["fields"]) for record in caplog.records]
    assert said == [
        *(("client_refused", {"why": str(number)}) for number in range(10)),
        ("peer_refused", {"why": "another kind"}),
        ("client_refused", {"why": "later", "left_out": 990}),
    ]


def test_repeated_warning_per_host_is_logged_once_a_minute(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """A member that is refused calls again from another port, for days; what others do is told meanwhile."""
    now_s = [0.0]
    complaints = LogThrottle(clock=lambda: now_s[0])
    with caplog.at_level(logging.WARNING, logger="raftlock.node"):
        for call in range(5 * 100):
            now_s[0] = call / 5
            complaints.warn("peer_refused", address=f"10.0.0.1:{40_000 + call}", why="not a member")
            if call == 50:
                complaints.warn("peer_refused", address="10.0.0.2:40000", why="not a member")

    assert [vars(record)["fields"] for record in caplog.records] == [
        {"address": "10.0.0.1:40000", "why": "not a member"},
        {"address": "10.0.0.2:40000", "why": "not a member", "left_out": 50},
        {"address": "10.0.0.1:40300", "why": "not a member", "left_out": 249},
    ]
