"""Planted bugs of jobs that run once in a period."""

from tests.verification.mutants.planting import Edit, Mutant

_COMMAND = "raftlock.locks.commands.runs"
_TABLE = "unit/locks/commands/test_table_runs.py::test_"

BUGS = (
    Mutant(
        name="a success that does not end its period",
        breaks="every host runs the job (P8)",
        edits=(Edit(f"{_COMMAND}:_due", "asked_us <= last.start_us", "asked_us < last.start_us"),),
    ),
    Mutant(
        name="a failure that ends its period",
        breaks="one failure skips the job on every host (P8)",
        edits=(Edit(f"{_COMMAND}:finish_run", "request.exit_code == 0", "True"),),
    ),
    Mutant(
        name="a run that is forgotten while its lock is in use",
        breaks="the success of a long job is not recorded, and its waiters run it again (P8)",
        edits=(Edit(f"{_COMMAND}:forget_runs", "state.lookup(run.resource)", "None"),),
        directed=f"{_TABLE}a_job_that_outlasts_its_period_is_recorded",
    ),
)  # fmt: skip
