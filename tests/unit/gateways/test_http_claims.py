"""Claims, changes of metadata and watches in HTTP requests: what they mean, and how a wrong one is refused."""

import json

import jsonschema
import pytest

from raftlock.gateways.http.parsing import bodies, decoding, queries
from raftlock.gateways.http.problems import Problem
from raftlock.gateways.http.schemas import SCHEMAS
from raftlock_wire import limits
from raftlock_wire.watching import Cursor

TERMS = {"clientId": "me", "ttl": 30}
A = {"resourceId": "a"}


def refusal(read, *given):
    with pytest.raises(Problem) as refused:
        read(*given)
    return refused.value.extra["field"], refused.value.extra["allowed"]


@pytest.mark.parametrize(
    ("body", "claims"),
    [
        ({**A, "shared": True}, [("a", 1, 0)]),
        ({**A, "shared": True, "limit": None, "weight": 1, "claims": None}, [("a", 1, 0)]),
        ({**A, "shared": False, "limit": 5}, [("a", 1, 5)]),
        ({**A, "limit": 8, "weight": 8}, [("a", 8, 8)]),
        (
            {
                "shared": False,
                "claims": [{"resourceId": "b", "limit": None}, {**A, "shared": True}],
            },
            [("b", 1, 1), ("a", 1, 0)],
        ),
    ],
)
def test_claims_are_read_as_the_document_allows(body, claims):
    parsed = decoding.parse(json.dumps(TERMS | body).encode())

    assert bodies.acquire_order(parsed).claims == tuple(claims)
    jsonschema.validate(TERMS | body, SCHEMAS["Acquire"])


@pytest.mark.parametrize(
    ("body", "field", "allowed"),
    [
        ({"claims": []}, "claims", "1 to 64"),
        ({"claims": [{"resourceId": str(n)} for n in range(65)]}, "claims", "1 to 64"),
        ({"claims": A}, "claims", "an array"),
        ({"claims": ["a"]}, "claims[0]", "objects"),
        ({"claims": [A, A]}, "claims[1].resourceId", "distinct"),
        ({"claims": [A, {}]}, "claims[1].resourceId", "1 to 512"),
        ({"claims": [A, {"resourceId": "é" * 257}]}, "claims[1].resourceId", "512 bytes"),
        ({"claims": [{**A, "ttl": 5}]}, "claims[0].ttl", "shared"),
        ({"claims": [{**A, "limit": 2, "weight": 3}]}, "claims[0].weight", "1 to the limit, 2"),
        ({**A, "claims": [A]}, "resourceId", "absent"),
        ({"shared": True, "claims": [A]}, "shared", "absent"),
        ({"limit": 2, "claims": [A]}, "limit", "absent"),
        ({**A, "shared": 1}, "shared", "true or false"),
        ({**A, "shared": True, "limit": 2}, "limit", "not both"),
        ({**A, "shared": True, "weight": 2}, "weight", "send a limit"),
        ({**A, "weight": 2}, "weight", "send a limit"),
        ({**A, "limit": 2, "weight": True}, "weight", "1 to the limit"),
        ({**A, "limit": 0}, "limit", "1 to 1000000000"),
        ({**A, "limit": 10**9 + 1}, "limit", "1 to 1000000000"),
    ],
)
def test_a_wrong_claim_is_told_the_field_and_the_range(body, field, allowed):
    named, told = refusal(bodies.acquire_order, TERMS | body)

    assert named == field
    assert allowed in told


def test_the_largest_acquire_fits_in_a_body():
    names = [chr(1 + n // 8) + chr(16 + n % 8) * 511 for n in range(64)]
    body = {
        "claims": [{"resourceId": name, "limit": 10**9, "weight": 10**9} for name in names],
        "clientId": "\1" * 256,
        "ttl": 86_400,
        "metadata": {"k": "\1" * 1_000},
    }

    assert len(bodies.acquire_order(body).claims) == limits.CLAIMS_MAX
    assert len(json.dumps(body, indent=4)) <= limits.HTTP_BODY_SIZE_MAX


@pytest.mark.parametrize(
    ("more", "field"), [({}, "metadata"), ({"metadata": {}, "serial": 0}, "serial")]
)
def test_a_wrong_change_of_metadata_is_named(more, field):
    assert refusal(bodies.metadata_change, {**A, "lockToken": 7, **more})[0] == field


@pytest.mark.parametrize(
    ("query", "header", "meant"),
    [
        ({"prefix": ""}, None, (True, "", ())),
        ({"resource": "a", "prefix": "", "after": ""}, "", (False, "a", ())),
        ({"resource": "a", "after": "c:5:1"}, None, (False, "a", (Cursor("c", 5, 1),))),
        ({"resource": "a", "after": "c:5:1"}, "c:9:0", (False, "a", (Cursor("c", 9, 0),))),
        ({"resource": "a", "after": "c:5:1"}, "start", (False, "a", ())),
        ({"prefix": ""}, "c:9:0,d:4:2", (True, "", (Cursor("c", 9, 0), Cursor("d", 4, 2)))),
    ],
)
def test_last_event_id_overrides_the_url(query, header, meant):
    assert queries.watch(query, header) == meant


@pytest.mark.parametrize(
    ("query", "header", "field"),
    [
        ({}, None, "resource"),
        ({"resource": ""}, None, "resource"),
        ({"resource": "a", "prefix": "b"}, None, "resource"),
        ({"prefix": "x" * 513}, None, "prefix"),
        ({"name": "a"}, None, "name"),
        ({"prefix": "", "after": "c:0:0"}, None, "after"),
        ({"prefix": "", "after": "c:5:1,"}, None, "after"),
        ({"prefix": ""}, "\udcff:1:1", "Last-Event-ID"),
    ],
)
def test_a_wrong_watch_is_named(query, header, field):
    assert refusal(queries.watch, query, header)[0] == field
