"""The driver's side of the audit: what is on its way, and what was recorded, for the metrics."""

from raftlock.audit import DROPPED, Finished, Held
from raftlock.locks import Applied
from raftlock.server.audit_jobs import AtLimitJob, RecordJob, ShippedJob
from raftlock.server.auditing import SHOW_AFTER_US, Auditing
from tests.unit.audit.kit import records
from tests.unit.server.kit import make_driver


def test_what_is_recorded_is_counted_when_its_job_is_done() -> None:
    """Entries, commands, finished segments and gaps count then; until then their bytes are under way."""
    auditing = Auditing(on=True)
    for recorded in records()[:20]:
        applied = Applied()
        applied.answers, applied.brief = [[(1, 0, True)] * recorded.commands], [None]
        auditing.applied(recorded.entry, applied, commands=recorded.commands, version=1)
    under_way = auditing.under_way_size
    auditing.take_jobs(0)
    (job,) = [j for j in auditing.take_jobs(SHOW_AFTER_US) if isinstance(j, RecordJob)]
    before = (auditing.entries_recorded, auditing.commands_recorded, auditing.under_way_size)
    done = [Finished(1, 9, b"d" * 32), Finished(10, 12, b"d" * 32, "damage")]
    auditing.job_done(job, done)

    commands = sum(recorded.commands for recorded in records()[:20])
    assert before == (0, 0, under_way)
    assert under_way > sum(len(recorded.entry.data) for recorded in records()[:20])
    assert (auditing.entries_recorded, auditing.commands_recorded) == (20, commands)
    assert (auditing.recorded_index, auditing.under_way_size) == (20, 0)
    assert auditing.finished == {"segment": 1, "gap": 1, "dropped": 0}


def test_what_the_store_has_is_told_once_and_after_each_segment() -> None:
    """At the start, when it changes, and when a segment was finished; never where nothing is shipped."""
    silent, auditing = Auditing(on=True), Auditing(on=True, ships=True)
    silent.shipped(((1, 9),))
    first = auditing.take_jobs(0)
    auditing.shipped(None)
    auditing.shipped(((1, 9),))
    auditing.shipped(((1, 9),))
    changed = auditing.take_jobs(0)
    finished = auditing.job_done(RecordJob(tuple(records()[:1]), 0), [Finished(10, 12, b"d" * 32)])

    assert (first, changed) == ([ShippedJob(None)], [ShippedJob(((1, 9),))])
    assert auditing.take_jobs(0) == [ShippedJob(((1, 9),))]
    assert (len(finished), silent.take_jobs(0)) == (1, [])


def test_what_the_cluster_wants_at_the_limit_reaches_the_audit() -> None:
    """Once, when it changes: a node that starts later begins with it."""
    driver = make_driver(1, 3, logged_renewal_ttl_ms=60_000, audit_ships=True)
    driver.turn(1, 1)
    jobs = []
    wanted = ("drop_oldest", "refuse_acquires", "refuse_acquires", "drop_oldest")
    for tick, audit_full in enumerate(wanted, 1):
        driver.table.settings = driver.table.settings._replace(audit_full=audit_full)
        jobs += driver.turn(1 + tick * driver.config.tick_us, 2).audit_jobs

    assert jobs == [AtLimitJob(refuse=True), AtLimitJob(refuse=False)]


def test_what_was_dropped_is_counted_apart_and_told() -> None:
    """A look at the limits says what went before it was shipped, and whether acquires must wait.

    Not before it is known that the cluster wants them to.
    """
    auditing, dropped = Auditing(on=True, ships=True), [Finished(1, 2, b"d" * 32, DROPPED)]

    auditing.job_done(ShippedJob(None), Held([], full=True))
    before = auditing.full
    auditing.job_done(AtLimitJob(refuse=True), Held([], full=True))
    told = auditing.job_done(ShippedJob(()), Held(dropped, full=True))
    was_full = auditing.full
    auditing.job_done(ShippedJob(()), Held([], full=False))

    assert (told, auditing.finished["dropped"]) == (dropped, 1)
    assert (before, was_full, auditing.full) == (False, True, False)
