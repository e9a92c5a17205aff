"""Audit rows and `history` of the key space."""

import pytest

from raftlock.audit import encode_results
from raftlock.audit.analysis.key_history import key_lifetimes
from raftlock.audit.analysis.report import Tally
from raftlock.cli.audit.history import in_words
from raftlock_wire import requests as r
from raftlock_wire.keys import Delete, Put, Range, Txn
from tests.unit.audit.query.test_rows import of_entry
from tests.unit.locks.kit import ADDRESS, Log


@pytest.fixture
def log():
    return Log()


def rows_of_all(log, *requests):
    return [row for request in requests for row in of_entry(log, ("ann", ADDRESS, request))]


def write(operation):
    return r.WriteKeys(7, operation)


def test_each_change_is_a_row_with_its_client_and_without_its_value(log):
    both = Txn((), (Put(b"a\xff", b"secret", 255), Range(b"a\xff")))

    rows = rows_of_all(log, r.GrantLease(7, 255, 5_000), write(both))

    assert [
        (row["operation"], row.get("resource"), row["lease"], row["principal"]) for row in rows
    ] == [
        ("grant_lease", None, "ff", "ann"),
        ("put", "a\\xff", "ff", "ann"),
    ]
    assert "secret" not in str(rows)
    assert b"secret" not in encode_results(log.last)


def test_a_write_that_changes_nothing_is_recorded_too(log):
    rows = rows_of_all(log, write(Delete(b"a")), write(Put(b"b", lease=9)))

    assert [
        (row["operation"], row["resource"], row["status"], row.get("problem")) for row in rows
    ] == [
        ("write_keys", "a", "OK", None),
        ("write_keys", "b", "REFUSED", "lease_not_found"),
    ]


def test_an_expiry_has_its_keys_and_the_renewals_of_its_lease(log):
    rows = rows_of_all(
        log, r.GrantLease(7, 1, 60_000), write(Put(b"a", lease=1)), r.LoggedRenew(0, "", 1_001)
    )

    rows += of_entry(log, ("", "", r.RenewalCounts(0, [(1_001, 3)]), r.ExpireLock(0, "", 1_001, 4)))

    Tally().add(rows)
    assert [(row["operation"], row.get("resource"), row.get("renewals")) for row in rows[2:]] == [
        ("renew", None, None),
        ("lease_end", None, 3),
        ("delete", "a", None),
    ]


def test_mutex_history_shows_the_queue_order(log):
    rows = rows_of_all(
        log,
        *(r.GrantLease(7, lease, 5_000) for lease in (1, 2, 3)),
        *(write(Put(b"job/%d" % lease, lease=lease)) for lease in (1, 2, 3)),
        write(Put(b"jobs")),
        r.RevokeLease(7, 2),
        write(Delete(b"job/1")),
    )

    lives = list(key_lifetimes("job", rows))

    assert [
        (life.key, life.end, life.first_in_line, bool(life.waited_until)) for life in lives
    ] == [
        ("job/2", "revoked", False, False),
        ("job/1", "deleted", True, False),
        ("job/3", "", True, True),
    ]
    assert in_words(lives[0]).endswith(
        f"its lease was revoked; written by ann at {ADDRESS}; behind an older key throughout; lease 2; create revision 1005"
    )


def test_a_key_whose_records_are_missing_is_not_made_up(log):
    created, changed, _, again = rows_of_all(
        log, write(Put(b"k")), write(Put(b"k")), write(Delete(b"k")), write(Put(b"k"))
    )

    lives = list(key_lifetimes("k", [changed, again]))

    assert [(life.create_revision, bool(life.since), life.end) for life in lives] == [
        (created["revision"], False, "unknown"),
        (again["revision"], True, ""),
    ]
