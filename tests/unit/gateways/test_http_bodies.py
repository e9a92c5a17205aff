"""What HTTP requests may say: each wrong field is named, with what is allowed."""

import json
from functools import partial
from typing import Any

import jsonschema
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftlock.gateways.core.acquire import Terms
from raftlock.gateways.http.endpoints.locks import answer
from raftlock.gateways.http.parsing import bodies, decoding, queries
from raftlock.gateways.http.problems import Problem, bad_field
from raftlock.gateways.http.schemas import SCHEMAS
from raftlock_wire.checks import check_request
from raftlock_wire.codec import pack, unpack
from raftlock_wire.messages import ListBy, Op
from raftlock_wire.requests import ForceRelease, LeaseRequest, List, Release

read_release = partial(bodies.grant, kind=Release)

ACQUIRE: dict[str, Any] = {"resourceId": "order:1", "ttl": 30, "clientId": "me"}
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(), inner, max_size=3),
    max_leaves=5,
)


def field_refused(body: dict[str, Any]) -> str:
    with pytest.raises(Problem) as refused:
        bodies.acquire_order(body)
    assert refused.value.extra["allowed"]
    return str(refused.value.extra["field"])


def test_acquire_body_is_parsed() -> None:
    """Seconds may have a fraction; blocking waits 30 s unless it says otherwise."""
    plain = bodies.acquire_order(ACQUIRE)
    full = bodies.acquire_order(
        {**ACQUIRE, "ttl": 0.25, "blocking": True, "timeout": 1.5, "metadata": {"a": "b"}}
    )
    waiting = bodies.acquire_order({**ACQUIRE, "blocking": True})

    assert (plain, full, waiting) == (
        Terms((("order:1", 1, 1),), "me", 30_000, 0, None),
        Terms((("order:1", 1, 1),), "me", 250, 1_500, {"a": "b"}),
        Terms((("order:1", 1, 1),), "me", 30_000, 30_000, None),
    )


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("resourceId", ""),
        ("resourceId", "x" * 513),
        ("resourceId", 5),
        ("resourceId", "\ud800"),
        ("clientId", ""),
        ("clientId", "é" * 129),
        ("clientId", None),
        ("ttl", 0),
        ("ttl", 0.05),
        ("ttl", 86_401),
        ("ttl", True),
        ("ttl", "30"),
        ("ttl", float("inf")),
        ("ttl", float("nan")),
        ("blocking", 1),
        ("metadata", {"a": 1}),
        ("metadata", {"\udfff": "x"}),
        ("metadata", {"a": "x" * 1_025}),
        ("metadata", {str(n): "" for n in range(65)}),
        ("metadata", "a"),
        ("leaseTime", 5),
    ],
)
def test_a_wrong_field_is_named(field: str, value: Any) -> None:
    """The refusal names the field that is wrong, and what is allowed."""
    assert field_refused({**ACQUIRE, field: value}) == field


PLAIN = Terms((("order:1", 1, 1),), "me", 30_000, 0, None)
NULLS = dict.fromkeys(("blocking", "timeout", "metadata", "lockToken", "now", "comment"))
GRANTED = {"success": True, "lockToken": 7, "lockId": "order:1#7", "ttl": 30.0, "expiresAt": 1, "expiresInMs": 1}  # fmt: skip


@pytest.mark.parametrize(
    ("schema", "more", "meant"),
    [
        ("Acquire", {"blocking": False, "timeout": 10}, PLAIN),
        ("Acquire", {"timeout": 10, "lockToken": 0, "reason": ""}, PLAIN),
        ("Acquire", NULLS, PLAIN),
        ("Acquire", {"blocking": True, "timeout": None}, PLAIN._replace(wait_ms=30_000)),
        ("Acquire", {"metadata": {"a": "b", "c": None}}, PLAIN._replace(metadata={"a": "b"})),
        ("Grant", {**NULLS, **GRANTED}, Release(0, "order:1", 7)),
        ("Ending", {**NULLS, "reason": "why"}, ForceRelease(0, "order:1", 0, "why", False)),
        ("Ending", {**GRANTED, "reason": "why"}, ForceRelease(0, "order:1", 7, "why", False)),
    ],
)
def test_null_is_absent_and_what_does_not_apply_is_ignored(
    schema: str, more: dict[str, Any], meant: object
) -> None:
    """In every body, and the OpenAPI document allows the same."""
    read = {"Acquire": bodies.acquire_order, "Grant": read_release, "Ending": bodies.ending}[schema]
    body = {**ACQUIRE, **more}

    assert read(decoding.parse(json.dumps(body).encode())) == meant
    jsonschema.validate(body, SCHEMAS[schema])


@pytest.mark.parametrize("schema", ["Granted", "Lock"])
def test_an_answer_may_be_sent_back(schema: str) -> None:
    """Every field that the document lists for a lock is taken in a request."""
    body = {**dict.fromkeys(SCHEMAS[schema]["properties"], 7), "resourceId": "r"}

    assert read_release(body) == Release(0, "r", 7)


def test_unused_parameters_of_a_list_may_be_empty() -> None:
    """As a form sends them; `True` is how Python's HTTP clients write a boolean."""
    query = queries.query_of("prefix=&owner=me&cursor=&limit=&stale=True")

    assert queries.page(query) == List(0, ListBy.OWNER, "me", "", 100, True)


@pytest.mark.parametrize("field", ["resourceId", "ttl", "clientId"])
def test_a_missing_field_is_named(field: str) -> None:
    """What is required and is not there is named."""
    assert field_refused({name: v for name, v in ACQUIRE.items() if name != field}) == field


@pytest.mark.parametrize("value", [-1, 3_601, "5", False])
def test_a_wait_has_its_bounds(value: Any) -> None:
    """A wait is 0 to 3,600 seconds."""
    assert field_refused({**ACQUIRE, "blocking": True, "timeout": value}) == "timeout"


@given(st.dictionaries(st.sampled_from([*ACQUIRE, "blocking", "timeout", "metadata"]), JSON))
def test_accepted_body_passes_core_validation(extra: dict[str, Any]) -> None:
    """A body is refused with a Problem, or the acquire made of it is well formed to the core's own checks."""
    try:
        order = bodies.acquire_order({**ACQUIRE, **extra})
    except Problem:
        return
    check_request(unpack(pack((int(Op.ACQUIRE_CLAIMS), 1, 1, 0, 1, *order, ()))))


@pytest.mark.parametrize(
    "data",
    [b"", b"{", b"[]", b"1", b'{"a":1,"a":1}', b'{"a":NaN}', b"\xff", b"[" * 10_000, b"null", b'{"a":1}x'],
)  # fmt: skip
def test_a_body_is_one_json_object(data: bytes) -> None:
    """Anything else is refused as the body's fault: no duplicate keys, no NaN, no endless nesting."""
    with pytest.raises(Problem) as refused:
        decoding.parse(data)

    assert refused.value.extra["field"] == "body"


@given(JSON)
def test_decoding_raises_only_the_documented_error(value: Any) -> None:
    """Whatever Python calls JSON decodes to an object or is a Problem."""
    try:
        decoded = decoding.parse(json.dumps(value).encode("utf-8", "surrogatepass"))
    except Problem:
        return
    assert type(decoded) is dict


@pytest.mark.parametrize("token", [0, -1, 1 << 53, 1.0, True, None, "", "0", "-5", " 5", "5.0", "1e3", "1_0", "\u0665", str(1 << 53)])  # fmt: skip
def test_a_token_is_a_whole_number(token: Any) -> None:
    """A token is an integer of at most 53 bits."""
    with pytest.raises(Problem) as refused:
        read_release({"resourceId": "r", "lockToken": token})

    assert refused.value.extra["field"] == "lockToken"


@pytest.mark.parametrize(
    ("schema", "read"),
    [
        ("Grant", read_release),
        ("Renewal", bodies.renewal),
        ("MetadataChange", bodies.metadata_change),
        ("Ending", bodies.ending),
    ],
)
def test_a_token_may_be_a_decimal_string(schema: str, read: Any) -> None:
    """In every body that has one, and the OpenAPI document allows it."""
    token = (1 << 53) - 1
    body = {"resourceId": "r", "lockToken": str(token), "metadata": {}, "reason": "why"}

    assert read(body) == read({**body, "lockToken": token})
    jsonschema.validate(body, SCHEMAS[schema])


@pytest.mark.parametrize(("ttl", "ttl_ms"), [(None, None), (0.0, 0), (1.001, 1_001)])
def test_a_renewal_may_state_a_ttl(ttl: float | None, ttl_ms: int | None) -> None:
    """0 is what a response says of a lock that lasts as long as its session."""
    body = {**GRANTED, "resourceId": "r", "ttl": ttl}

    assert bodies.renewal(decoding.parse(json.dumps(body).encode())) == (
        LeaseRequest(0, "r", 7),
        ttl_ms,
    )
    jsonschema.validate(body, SCHEMAS["Renewal"])


def test_a_candidates_value_outside_metadata_is_refused() -> None:
    """It would be elected without a value. Beside the same one in metadata, nothing is lost."""
    both = {**ACQUIRE, "value": "host-5", "metadata": {"value": "host-5"}}

    assert field_refused({**ACQUIRE, "value": "host-5"}) == "value"
    assert bodies.acquire_order(both).metadata == {"value": "host-5"}


def test_a_grant_is_a_resource_and_a_token() -> None:
    """What renew, release and check take."""
    assert read_release({"resourceId": "r", "lockToken": 5}) == Release(0, "r", 5)


@pytest.mark.parametrize(
    ("raw", "name"),
    [
        ("a:b", "a:b"),
        ("a%2Fb%20c", "a/b c"),
        ("a/b", "a/b"),
        ("%C3%A9", "é"),
        ("%2525", "%25"),
        ("a+b", "a+b"),
    ],
)
def test_a_resource_in_a_path_is_percent_encoded(raw: str, name: str) -> None:
    """Any name fits into a path, slashes included."""
    assert queries.resource_in_path(raw) == name


@pytest.mark.parametrize("raw", ["", "%FF", "x" * 513, "%ED%A0%80"])
def test_invalid_name_in_a_path_is_refused(raw: str) -> None:
    """Bytes that are no UTF-8, and names too long, are refused."""
    with pytest.raises(Problem) as refused:
        queries.resource_in_path(raw)

    assert refused.value.extra["field"] == "resourceId"


def test_a_query_is_decoded_as_a_form_is() -> None:
    """A plus is a space, unless it is encoded; a name without a value is empty."""
    raw = "prefix=a+b%2B%26%C3%A9&owner=&stale"

    assert queries.query_of(raw) == {"prefix": "a b+&é", "owner": "", "stale": ""}


def test_a_page_of_a_list() -> None:
    """By prefix unless by owner; 100 locks unless it says otherwise."""
    assert [
        queries.page({}),
        queries.page({"prefix": "a", "limit": "5", "cursor": "ab", "stale": "true"}),
        queries.page({"owner": "me"}),
    ] == [
        List(0, ListBy.PREFIX, "", "", 100, False),
        List(0, ListBy.PREFIX, "a", "ab", 5, True),
        List(0, ListBy.OWNER, "me", "", 100, False),
    ]


@pytest.mark.parametrize(
    ("query", "field"),
    [
        ({"limit": "0"}, "limit"),
        ({"limit": "1001"}, "limit"),
        ({"limit": "\u0661"}, "limit"),
        ({"stale": "yes"}, "stale"),
        ({"prefix": "a", "owner": "b"}, "owner"),
        ({"cursor": "x" * 1_025}, "cursor"),
        ({"prefix": "\ud800"}, "prefix"),
        ({"page": "1"}, "page"),
        ({"show": "all"}, "show"),
        ({"show": "waiters", "prefix": "a"}, "owner"),
    ],
)
def test_a_wrong_query_is_named(query: dict[str, str], field: str) -> None:
    """A list's query is checked like a body."""
    with pytest.raises(Problem) as refused:
        queries.page(query)

    assert refused.value.extra["field"] == field


@pytest.mark.parametrize("key", ["", "x" * 257, "a\tb", "é"])
def test_an_idempotency_key_is_short_and_printable(key: str) -> None:
    """A key is 1 to 256 printable ASCII characters."""
    with pytest.raises(Problem):
        bodies.idempotency_key(key)


def test_credentials_are_bearer_tokens() -> None:
    """Another scheme is refused with 401; none at all is fine."""
    with pytest.raises(Problem) as refused:
        bodies.bearer("Basic abc")

    assert (refused.value.status, bodies.bearer("bearer abc"), bodies.bearer(None)) == (
        401,
        "abc",
        None,
    )


def test_response_is_one_line() -> None:
    """What curl prints ends with a newline, an answer like a problem."""
    bodies_seen = [answer({"success": True}).body, bad_field("ttl", "is missing", "1 to 2").body()]

    assert [(b.count(b"\n"), b[-1:]) for b in bodies_seen if isinstance(b, bytes)] == [(1, b"\n")] * 2  # fmt: skip


def test_force_release_body_is_parsed() -> None:
    """Whoever holds the lock, at the end of the lease, unless it says otherwise."""
    plain = bodies.ending({"resourceId": "a", "reason": "why"})
    full = bodies.ending({"resourceId": "a", "reason": "why", "lockToken": 7, "now": True})

    assert (plain, full) == (
        ForceRelease(0, "a", 0, "why", False),
        ForceRelease(0, "a", 7, "why", True),
    )


@pytest.mark.parametrize(
    ("wrong", "field"),
    [
        ({"reason": ""}, "reason"),
        ({"reason": "x" * 1_025}, "reason"),
        ({"reason": 7}, "reason"),
        ({"lockToken": 0}, "lockToken"),
        ({"lockId": "a#7"}, "lockToken"),
        ({"token": 7}, "token"),
        ({"now": "yes"}, "now"),
        ({"mode": "now"}, "mode"),
        ({"resourceId": ""}, "resourceId"),
    ],
)
def test_a_wrong_force_release_is_named(wrong: dict[str, Any], field: str) -> None:
    """With what is allowed; and no reason is no force-release."""
    with pytest.raises(Problem) as refused:
        bodies.ending({"resourceId": "a", "reason": "why", **wrong})
    with pytest.raises(Problem) as missing:
        bodies.ending({"resourceId": "a"})

    assert (refused.value.extra["field"], bool(refused.value.extra["allowed"])) == (field, True)
    assert missing.value.extra["field"] == "reason"
