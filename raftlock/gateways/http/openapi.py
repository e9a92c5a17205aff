"""The API's OpenAPI 3.1 document. A test validates every route and response against it."""

from typing import Any

from raftlock.audit.query.rows import OPERATIONS
from raftlock.gateways.http.parsing.queries import LISTS
from raftlock.gateways.http.problems import KINDS
from raftlock.gateways.http.schemas import NAME, OWNER, SCHEMAS, TOKEN
from raftlock.version import package_version
from raftlock_wire import limits


def _ref(name: str) -> dict[str, str]:
    return {"$ref": f"#/components/schemas/{name}"}


def _json(name: str) -> dict[str, Any]:
    return {"application/json": {"schema": _ref(name)}}


def _answers(name: str, *problems: int) -> dict[str, Any]:
    answers: dict[str, Any] = {"200": {"description": "Success.", "content": _json(name)}}
    for status in (*problems, 500):
        titles = sorted({kind.title for kind in KINDS.values() if kind.status == status})
        answers[str(status)] = {
            "description": "; ".join(titles) + ".",
            "content": {"application/problem+json": {"schema": _ref("Problem")}},
        }
    return answers


_WRITE = (400, 401, 403, 413, 415, 429, 503)
_BATCH = (400, 401, 403, 413, 415, 503)
_READ = (400, 401, 403, 429, 503)


def _post(
    name: str, summary: str, body: str, answers: dict[str, Any], *headers: Any
) -> dict[str, Any]:
    operation = {
        "operationId": name,
        "summary": summary,
        "requestBody": {"required": True, "content": _json(body)},
        "responses": answers,
        "security": [{}, {"bearer": []}],
    }
    return {"post": operation | ({"parameters": list(headers)} if headers else {})}


def _get(name: str, summary: str, answers: dict[str, Any], *parameters: Any) -> dict[str, Any]:
    operation = {
        "operationId": name,
        "summary": summary,
        "responses": answers,
        "security": [{}, {"bearer": []}],
    }
    return {"get": operation | ({"parameters": list(parameters)} if parameters else {})}


def _query(name: str, schema: dict[str, Any], text: str) -> dict[str, Any]:
    return {"name": name, "in": "query", "schema": schema, "description": text}


_STALE = _query(
    "stale",
    {"type": "boolean"},
    "Read this node's own state, even without a leader. The result may be out of date: see ageMs.",
)
_SHARD = _query(
    "shard",
    {"type": "integer", "minimum": 0, "maximum": limits.SHARDS_MAX - 1},
    "Ask only this shard. A cluster that is not sharded is shard 0.",
)
_PAGE = (
    _query("cursor", {"type": "string", "maxLength": limits.CURSOR_SIZE_MAX}, "The cursor from the previous page."),
    _query("limit", {"type": "integer", "minimum": 1, "maximum": limits.LIST_PAGE_MAX}, "Maximum entries per page; the default is 100."),
    _STALE,
)  # fmt: skip
_WATCH = (
    _query("resource", NAME, "Watch this lock. Give either resource or prefix."),
    _query("prefix", {"type": "string", "maxLength": limits.RESOURCE_SIZE_MAX}, "Watch the locks whose names start with this, or all if it is empty."),
    _query("after", {"type": "string"}, "Resume after the event with this id."),
    {"name": "Last-Event-ID", "in": "header", "schema": {"type": "string"}, "description": "The same as after, which it overrides."},
    _SHARD,
)  # fmt: skip
_EVENTS = {
    "200": {
        "description": "Server-sent events, until either side closes the stream. The schema is that of each event's data.",
        "content": {"text/event-stream": {"schema": _ref("Event")}},
    }
}
_PLACE = r"[0-9]{1,16}(\.[0-9]{1,16})?"
_RECORDS = (
    _query("resource", NAME, "Only records of this lock."),
    _query("prefix", NAME, "Only records of locks whose names start with this."),
    _query("owner", OWNER, "Only records with this owner."),
    _query("token", TOKEN, "Only records with this fencing token."),
    _query("operation", {"enum": list(OPERATIONS)}, "Only records of this operation."),
    _query("since", {"type": "string"}, "Start time (inclusive): a timestamp such as 2026-11-25T13:00:00Z, or an age such as 90s, 2h or 7d."),
    _query("until", {"type": "string"}, "End time (exclusive), in the same format. It must be later than `since`."),
    _query("from", {"type": "string", "pattern": f"^{_PLACE}(,{_PLACE})*$"}, "Where to start: the `nextFrom` of the previous page."),
    _query("limit", {"type": "integer", "minimum": 1, "maximum": limits.AUDIT_PAGE_MAX}, "Maximum records per page; the default is 100."),
    _SHARD,
)  # fmt: skip
_KEY = {
    "name": "Idempotency-Key",
    "in": "header",
    "schema": {
        "type": "string",
        "minLength": 1,
        "maxLength": limits.HTTP_IDEMPOTENCY_KEY_SIZE_MAX,
        "pattern": "^[!-~]+$",
    },
    "description": "Makes the request safe to retry, on any node, for 60 s after the last attempt. "
    "A retry gets the same outcome, even if that was a refusal, so use a new key for each new acquire. "
    "Each shard remembers its own keys: with a name of another shard, the same key is a new acquire.",
}
_RESOURCE = {
    "name": "resource",
    "in": "path",
    "required": True,
    "schema": NAME,
    "description": "The lock's name, percent-encoded. Most HTTP clients remove . and .. from a path, so list those two names by prefix.",
}


def document() -> dict[str, Any]:
    """Return the document."""
    plain = {"200": {"description": "The Prometheus text format.", "content": {"text/plain": {}}}}
    locks = "/api/v1/locks"
    return {
        "openapi": "3.1.0",
        "info": {"title": "raftlock", "version": package_version(), "description": "A replicated lock service. Any node accepts any request and forwards it to the leader of the name's shard. In a request body, null counts as absent. Errors are RFC 9457 problem details."},
        "paths": {
            f"{locks}/acquire": _post(
                "acquire", "Acquire a lock, a share of one, or several", "Acquire", _answers("Granted", 409, 422, *_WRITE), _KEY
            ),
            f"{locks}/cancel": _post(
                "cancel", "Cancel an acquire by its key and its body, whether or not it has arrived", "Acquire", _answers("Cancelled", 422, *_BATCH),
                _KEY | {"required": True, "description": "The acquire's key. After a 200, the acquire holds nothing, and its retries get 409 `cancelled` while the key is remembered."},
            ),
            f"{locks}/renew": _post("renew", "Renew a lock's lease", "Renewal", _answers("Granted", 409, *_WRITE)),
            f"{locks}/release": _post("release", "Release a lock", "Grant", _answers("Released", *_WRITE)),
            f"{locks}/renew-many": _post("renewMany", "Renew the leases of many locks", "Grants", _answers("RenewedMany", *_BATCH)),
            f"{locks}/release-many": _post("releaseMany", "Release many locks", "Grants", _answers("ReleasedMany", *_BATCH)),
            f"{locks}/check": _post("check", "Check whether a token holds a lock", "Grant", _answers("Checked", *_WRITE)),
            f"{locks}/force-release": _post(
                "end", "Force-release a lock", "Ending", _answers("Ended", 409, *_WRITE)
            ),
            f"{locks}/change-metadata": _post(
                "changeMetadata", "Replace a lock's metadata", "MetadataChange", _answers("MetadataChanged", 409, *_WRITE)
            ),
            f"{locks}/begin-run": _post(
                "beginRun", "Ask whether a job is due in this period", "RunStart", _answers("RunBegun", 409, *_WRITE)
            ),
            f"{locks}/finish-run": _post(
                "finishRun", "Record a job's exit code", "RunEnd", _answers("RunFinished", 409, *_WRITE)
            ),
            f"{locks}/{{resource}}": _get(
                "get", "Show who holds a lock and who waits for it", _answers("Lock", 404, *_READ), _RESOURCE, *_PAGE
            ),
            locks: _get(
                "list",
                "List locks, sorted by name",
                _answers("Locks", *_READ),
                _query("prefix", {"type": "string", "maxLength": limits.RESOURCE_SIZE_MAX}, "Only locks whose names start with this."),
                _query("owner", {"type": "string", "maxLength": limits.RESOURCE_SIZE_MAX}, "Only locks of this owner. Cannot be combined with prefix."),
                _query("principal", {"type": "string", "maxLength": limits.RESOURCE_SIZE_MAX}, "Only locks of this principal. Cannot be combined with prefix or owner."),
                _query("show", {"enum": list(LISTS), "default": "oldest"}, "oldest: by prefix, only the oldest holder of each name. holders: every holder, with its claim. waiters: the waiters of an owner or a principal."),
                *_PAGE,
                _SHARD,
            ),
            "/api/v1/leaders/{resource}": _get(
                "leader", "Show the leader of an election", _answers("Leader", 404, *_READ), _RESOURCE, _STALE
            ),
            "/api/v1/watch": _get(
                "watch", "Watch a lock or a prefix", _answers("Event", *_READ) | _EVENTS, *_WATCH
            ),
            "/api/v1/audit": _get(
                "records", "Read the audit log of this node, and of one node in each other shard, oldest first", _answers("Records", 404, *_READ), *_RECORDS
            ),
            "/healthz": _get("healthz:", "Liveness probe", _answers("Health")),
            "/readyz": _get("readyz:", "Readiness probe", _answers("Health", 503)),
            "/statusz": _get("statusz:", "Show the status of this node, or of a node of another shard", _answers("Status", *_READ), _SHARD),
            "/metrics": _get("metrics", "Prometheus metrics", plain | {k: v for k, v in _answers("Health", 404).items() if k != "200"}),
            "/api/v1/openapi.json": _get("document", "This OpenAPI document", _answers("Health", 403)),
        },
        "components": {
            "schemas": SCHEMAS,
            "securitySchemes": {"bearer": {"type": "http", "scheme": "bearer", "description": "An API key from `raftlock access key`, or a JWT from an issuer in the access file."}},
        },
    }  # fmt: skip
