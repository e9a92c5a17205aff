"""The client's errors as values: what a pool of processes, or a task queue, makes of them."""

import json
import pickle

import pytest

from raftlock.client import Deadlock, LockLost, NotAcquired, RecordsMissing, StaleToken
from raftlock.client.errors import Forcing, RaftlockError, refusal
from raftlock_wire.cycles import Wait
from raftlock_wire.status import Status

ERRORS = [
    LockLost("r", 7, "its deadline passed"),
    LockLost("r", 7, "it was force-released", Forcing(7, "ann", "bob", "10.0.0.1:5", "stuck", 1.5)),
    Deadlock("r", (Wait("r", "ann", "bob", 7), Wait("s", "bob", "ann", 0)), "a cycle"),
    refusal(Status.UNSUPPORTED_VERSION, (1, 1)),
    refusal(Status.QUOTA_EXCEEDED, ("table_size", 1 << 20)),
    NotAcquired("r", Status.HELD, "ann", 7),
    NotAcquired("r", Status.TIMEOUT, "", 0, "NO_QUORUM"),
    refusal(Status.FORBIDDEN, ("no rule allows it",)),
    refusal(Status.BAD_REQUEST, ("ttl", "it is too long")),
    refusal(Status.REFUSED, ("behind", "node 4 lacks entries")),
    RecordsMissing(3, 5),
    StaleToken("r", 7, 8),
]


def through_pickle(error):
    """As in a pool of processes, which an error that cannot be unpickled ends or hangs."""
    return pickle.loads(pickle.dumps(error))


def through_json(error):
    """As in Celery's result backends."""
    return type(error)(*json.loads(json.dumps(error.args)))


@pytest.mark.parametrize("send", [through_pickle, through_json])
@pytest.mark.parametrize("error", ERRORS, ids=lambda error: type(error).__name__)
def test_errors_survive_pickling(error, send):
    came = send(error)

    assert (type(came), str(came), repr(vars(came))) == (type(error), str(error), repr(vars(error)))


def test_every_error_with_custom_arguments_is_covered():
    kinds = [RaftlockError]
    for kind in kinds:
        kinds += kind.__subclasses__()

    own = {kind for kind in kinds if kind.__module__.startswith("raftlock.client")}
    assert {kind for kind in own if "__init__" in vars(kind)} <= set(map(type, ERRORS))
