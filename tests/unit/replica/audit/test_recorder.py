"""The replica's side of the audit: what is on its way, and what was recorded, for the metrics."""

from raftlock.audit import DROPPED, Finished, RetentionResult
from raftlock.locks import Applied
from raftlock.replica.apply import maintenance
from raftlock.replica.audit.recorder import SHOW_AFTER_US, AuditRecorder
from raftlock.replica.jobs.audit import AtLimitJob, RecordJob, ShippedJob
from raftlock_wire.answers import Answer
from tests.unit.audit.kit import records
from tests.unit.replica.kit import make_replica


def test_records_are_counted_when_their_job_completes() -> None:
    """Entries, commands, finished segments and gaps count then; until then their bytes are under way."""
    recorder = AuditRecorder(on=True)
    for recorded in records()[:20]:
        applied = Applied()
        applied.answers, applied.compact = [[Answer(id=1)] * recorded.commands], [None]
        recorder.applied(recorded.entry, applied, commands=recorded.commands, version=1)
    under_way = recorder.under_way_size
    recorder.take_jobs(0)
    (job,) = [j for j in recorder.take_jobs(SHOW_AFTER_US) if isinstance(j, RecordJob)]
    before = (recorder.entries_recorded, recorder.commands_recorded, recorder.under_way_size)
    done = [Finished(1, 9, b"d" * 32), Finished(10, 12, b"d" * 32, "damage")]
    recorder.job_done(job, done)

    commands = sum(recorded.commands for recorded in records()[:20])
    assert before == (0, 0, under_way)
    assert under_way > sum(len(recorded.entry.data) for recorded in records()[:20])
    assert (recorder.entries_recorded, recorder.commands_recorded) == (20, commands)
    assert (recorder.recorded_index, recorder.under_way_size) == (20, 0)
    assert recorder.finished == {"segment": 1, "gap": 1, "dropped": 0}


def test_shipped_ranges_are_sent_on_change_and_after_each_segment() -> None:
    """At the start, when it changes, and when a segment was finished; never where nothing is shipped."""
    silent, recorder = AuditRecorder(on=True), AuditRecorder(on=True, ships=True)
    silent.shipped(((1, 9),))
    first = recorder.take_jobs(0)
    recorder.shipped(None)
    recorder.shipped(((1, 9),))
    recorder.shipped(((1, 9),))
    changed = recorder.take_jobs(0)
    finished = recorder.job_done(RecordJob(tuple(records()[:1]), 0), [Finished(10, 12, b"d" * 32)])

    assert (first, changed) == ([ShippedJob(None)], [ShippedJob(((1, 9),))])
    assert recorder.take_jobs(0) == [ShippedJob(((1, 9),))]
    assert (len(finished), silent.take_jobs(0)) == (1, [])


def test_audit_full_setting_reaches_the_audit() -> None:
    """Once, when it changes: a node that starts later begins with it."""
    replica = make_replica(1, 3, logged_renewal_ttl_ms=60_000, audit_ships=True)
    replica.turn(1, 1)
    jobs = []
    wanted = ("drop_oldest", "refuse_acquires", "refuse_acquires", "drop_oldest")
    for tick, audit_full in enumerate(wanted, 1):
        replica.table.configure(replica.table.settings._replace(audit_full=audit_full))
        jobs += replica.turn(1 + tick * maintenance.EVERY_US, 2).audit_jobs

    assert jobs == [AtLimitJob(refuse=True), AtLimitJob(refuse=False)]


def test_dropped_records_are_counted_separately_and_logged() -> None:
    """A look at the limits says what went before it was shipped, and whether acquires must wait.

    Not before it is known that the cluster wants them to.
    """
    recorder, dropped = AuditRecorder(on=True, ships=True), [Finished(1, 2, b"d" * 32, DROPPED)]

    recorder.job_done(ShippedJob(None), RetentionResult([], full=True))
    before = recorder.full
    recorder.job_done(AtLimitJob(refuse=True), RetentionResult([], full=True))
    told = recorder.job_done(ShippedJob(()), RetentionResult(dropped, full=True))
    was_full = recorder.full
    recorder.job_done(ShippedJob(()), RetentionResult([], full=False))

    assert (told, recorder.finished["dropped"]) == (dropped, 1)
    assert (before, was_full, recorder.full) == (False, True, False)
