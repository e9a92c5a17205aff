"""raftlock answers as a real etcd does. RAFTLOCK_TEST_ETCD_SEEDS=50 makes the search longer."""

import contextlib
import os
import re

import pytest

from tests.etcd.api import Grpc, Json
from tests.etcd.differential import sequence
from tests.etcd.differential.equivalence import Difference
from tests.etcd.differential.pair import Pair

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("etcd")]

SEEDS = range(int(os.environ.get("RAFTLOCK_TEST_ETCD_SEEDS", "1")))
STEPS = 200


def compare(etcd, raftlock, seed, reference_type, subject_type):
    with contextlib.ExitStack() as stack:
        clients = [reference_type(etcd.endpoints[0]), *map(subject_type, raftlock.endpoints)]
        reference, *subjects = (stack.enter_context(contextlib.closing(one)) for one in clients)
        pair = Pair(reference, subjects, seed)
        sequence.run(pair, seed, STEPS)
        return pair


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("transport", [Grpc, Json])
def test_the_answers_are_those_of_etcd(shared_etcd, shared_raftlock, transport, seed):
    # Each transport gets its own sequences.
    pair = compare(
        shared_etcd, shared_raftlock, 2 * seed + (transport is Json), transport, transport
    )

    print(f"{pair.sent.total()} requests compared")  # noqa: T201
    assert pair.errors, "the sequence had no invalid request"


def without_prev_kv(request):
    return {name: value for name, value in request.items() if name != "prev_kv"}


def with_stale_header(answer):
    return answer | {"header": answer["header"] | {"revision": "1"}} if "kvs" in answer else answer


def with_zero_written_out(answer):
    return {"succeeded": False} | answer if "responses" in answer else answer


def with_other_text(answer):
    return answer | {"message": "refused"} if "message" in answer else answer


@pytest.mark.parametrize(
    ("spoil_request", "spoil_answer", "complaint"),
    [
        (without_prev_kv, dict, "the fields"),
        (dict, with_stale_header, r"revision \d+ is 1, although"),
        (dict, with_zero_written_out, "'succeeded'"),
        (dict, with_other_text, "'refused' instead of"),
    ],
)
def test_a_planted_difference_is_found(
    shared_etcd, shared_raftlock, spoil_request, spoil_answer, complaint
):
    class Spoiled(Grpc):
        def call(self, path, request):
            return spoil_answer(super().call(path, spoil_request(request)))

    with pytest.raises(Difference) as found:
        compare(shared_etcd, shared_raftlock, 0, Grpc, Spoiled)
    assert re.search(complaint, str(found.value).splitlines()[0])
