"""The API's OpenAPI 3.1 document. A test validates every route and response against it."""

from typing import Any

from raftlock.audit.query.rows import OPERATIONS
from raftlock.gateways.http.bodies import KNOWN_FIELDS
from raftlock.gateways.http.problems import KINDS, URN
from raftlock.version import package_version
from raftlock_wire import limits
from raftlock_wire.messages import GrantState

_NAME = {
    "type": "string",
    "minLength": 1,
    "maxLength": limits.RESOURCE_SIZE_MAX,
    "description": f"The lock's name, at most {limits.RESOURCE_SIZE_MAX} bytes of UTF-8.",
}
_OWNER = {
    "type": "string",
    "minLength": 1,
    "maxLength": limits.OWNER_SIZE_MAX,
    "description": "The owner: a label that identifies the holder to others. It is not authenticated.",
}
_TOKEN = {
    "type": "integer",
    # Without it, generated clients use 32 bits.
    "format": "int64",
    "minimum": 1,
    "maximum": limits.NUMBER_MAX,
    "description": "The fencing token. It is larger than every token granted before it.",
}
_TTL = {
    "type": "number",
    "minimum": limits.TTL_MS_MIN / 1_000,
    "maximum": limits.TTL_MS_MAX // 1_000,
    "description": "Lease duration in seconds. The lock expires unless it is renewed within this time.",
}
_METADATA = {
    "type": ["object", "null"],
    "additionalProperties": {"type": "string"},
    "maxProperties": limits.METADATA_KEYS_MAX,
    "description": f"Strings stored with the lock; at most {limits.METADATA_SIZE_MAX} bytes when encoded.",
}
_MS = {"type": ["integer", "null"], "format": "int64", "minimum": 0}
_MAYBE_TOKEN = {"type": ["integer", "null"], "format": "int64", "minimum": 1}
_CURRENT_TOKEN = {**_MAYBE_TOKEN, "description": "The lock's current token, or null if it is free."}
_LOCK_ID = {
    "type": "string",
    "description": "resourceId#lockToken, for logs. Requests identify a lock by its two parts.",
}
_SINCE = {
    "type": "integer",
    "format": "int64",
    "description": "When the lock was granted, in Unix milliseconds.",
}


def _object(properties: dict[str, Any], *, optional: tuple[str, ...] = ()) -> dict[str, Any]:
    return {
        "type": "object",
        "properties": properties,
        "required": [name for name in properties if name not in optional],
        "additionalProperties": False,
    }


def _body(properties: dict[str, Any], *, optional: tuple[str, ...] = ()) -> dict[str, Any]:
    """Describe a request body, in which null means absent and the API's other fields are ignored."""
    nullable = {
        name: {**schema, "type": [schema["type"], "null"]} if name in optional else schema
        for name, schema in properties.items()
    }
    ignored = "|".join(sorted(KNOWN_FIELDS - properties.keys()))
    return {
        **_object(nullable, optional=optional),
        "patternProperties": {f"^({ignored})$": {"description": "Ignored by this endpoint."}},
        "additionalProperties": {"type": "null"},
    }


_LOCK = {
    "resourceId": _NAME,
    "state": {
        "enum": [state.name for state in GrantState],
        "description": "OFFERED: being handed to the next waiter. ENDING: force-released, and freed when its lease expires.",
    },
    "lockToken": {"type": "integer", "format": "int64", "minimum": 0},
    "lockId": _LOCK_ID,
    "clientId": _OWNER,
    "session": {"type": "integer", "description": "The ID of the session that acquired the lock."},
    "ttl": {
        "type": "number",
        "minimum": 0,
        "description": "Lease duration in seconds, or 0 if the lock lasts as long as its session.",
    },
    "acquiredAt": _SINCE,
    "principal": {
        "type": "string",
        "description": "The holder's authenticated name (API key or client certificate); empty without authentication.",
    },
    "clientAddress": {
        "type": "string",
        "description": "The address that the holder connected from.",
    },
    "metadata": _METADATA,
    "waiters": {"type": "integer", "minimum": 0, "description": "The length of the lock's queue."},
    "expiresInMs": {
        **_MS,
        "description": "Milliseconds until the lease expires, or null if that is not known.",
    },
}
_AGE = {
    "type": "integer",
    "minimum": 0,
    "description": "How out of date the response may be, in milliseconds; 0 unless stale=true.",
}

_RECORD = {
    "type": "object",
    "properties": {
        "index": {"type": "integer", "minimum": 1},
        "position": {"type": "integer", "minimum": 0},
        "time": {"type": "string"},
        "operation": {"type": "string"},
        "status": {"type": "string"},
    },
    "required": ["index", "position", "time", "operation", "status"],
    "description": "An audit record. docs/audit.md describes all its fields.",
}

SCHEMAS: dict[str, Any] = {
    "Acquire": _body(
        {
            "resourceId": _NAME,
            "clientId": _OWNER,
            "ttl": _TTL,
            "blocking": {
                "type": "boolean",
                "default": False,
                "description": "Wait in the queue if the lock is held.",
            },
            "timeout": {
                "type": "number",
                "minimum": 0,
                "maximum": limits.HTTP_WAIT_S_MAX,
                "description": "Seconds to wait; the default is 30. Ignored unless blocking is true.",
            },
            "metadata": {
                **_METADATA,
                "type": "object",
                "additionalProperties": {"type": ["string", "null"]},
            },
        },
        optional=("blocking", "timeout", "metadata"),
    ),
    "Grant": _body({"resourceId": _NAME, "lockToken": _TOKEN}),
    "Granted": _object(
        {
            "success": {"const": True},
            "lockToken": _TOKEN,
            "lockId": _LOCK_ID,
            "ttl": {
                "type": "number",
                "minimum": 0,
                "description": "Lease duration in seconds, as given to acquire.",
            },
            "expiresAt": {
                **_MS,
                "description": "When you must stop using the lock unless you renew it, in Unix milliseconds by the node's clock. A margin for clock drift is already subtracted.",
            },
            "expiresInMs": {**_MS, "description": "Milliseconds until expiresAt."},
        }
    ),
    "Released": _object(
        {
            "success": {"const": True},
            "released": {
                "type": "boolean",
                "description": "False if the token no longer held the lock.",
            },
        }
    ),
    "Ending": _body(
        {
            "resourceId": _NAME,
            "lockToken": {
                **_TOKEN,
                "description": "Release the lock only if this token holds it. Without it, a retry could release the next holder's lock.",
            },
            "reason": {
                "type": "string",
                "minLength": 1,
                "maxLength": limits.REASON_SIZE_MAX,
                "description": "Why you are doing this; recorded in the audit log.",
            },
            "now": {
                "type": "boolean",
                "default": False,
                "description": "Free the lock immediately, even though its holder may still be working. By default, renewals are refused and the lock is freed when its lease expires.",
            },
        },
        optional=("lockToken", "now"),
    ),
    "Ended": _object(
        {
            "success": {"const": True},
            "ended": {
                "type": "boolean",
                "description": "False if the lock was not held, or not by lockToken.",
            },
            "lockToken": _MAYBE_TOKEN,
            "when": {"enum": ["now", "at_expiry"]},
        }
    ),
    "Checked": _object(
        {
            "held": {"type": "boolean"},
            "status": {"enum": ["OK", "OFFERED", "NOT_HELD"]},
            "currentToken": _CURRENT_TOKEN,
        }
    ),
    "Lock": _object({**_LOCK, "ageMs": _AGE}),
    "Locks": _object(
        {
            "locks": {"type": "array", "items": _object(_LOCK)},
            "cursor": {
                "type": ["string", "null"],
                "description": "Pass this to get the next page; null on the last page. A page before the last may be short or empty.",
            },
            "ageMs": _AGE,
        }
    ),
    "Records": _object(
        {
            "records": {"type": "array", "items": _RECORD},
            "next": {
                "type": ["string", "null"],
                "description": "The URL of the next page (also in the Link header), or null on the last page. A page before the last may be short or empty.",
            },
            "nextFrom": {
                "type": "string",
                "description": "The `from` of the next page. After the last page, use it to poll for new records.",
            },
            "complete": {
                "type": "boolean",
                "description": "True if there are no further records at present.",
            },
            "appliedIndex": {
                "type": "integer",
                "minimum": 0,
                "description": "The last log entry that this node had applied. Its records appear within a second.",
            },
            "oldest": {
                **_object(
                    {
                        "index": {"type": "integer", "minimum": 1},
                        "time": {"type": "string", "format": "date-time"},
                    }
                ),
                "type": ["object", "null"],
                "description": "The oldest record on this node. An empty page says nothing about earlier times.",
            },
            "spans": {
                "type": "array",
                "items": {
                    "type": "array",
                    "items": {"type": "integer"},
                    "minItems": 2,
                    "maxItems": 2,
                },
                "description": "The ranges of log indexes (first, last) that were searched. This node has no records for a gap between two ranges.",
            },
        }
    ),
    "Problem": {
        "type": "object",
        "properties": {
            "type": {"enum": [URN + kind for kind in KINDS]},
            "title": {"type": "string"},
            "status": {"type": "integer"},
            "detail": {"type": "string"},
            "success": {"const": False},
            "outcome": {
                "enum": ["refused", "not_taken", "unknown"],
                "description": "refused: final. not_taken: this attempt changed nothing and can be retried. unknown: the request may have taken effect, or may still do so.",
            },
            "field": {"type": "string", "description": "The invalid field, parameter or header."},
            "allowed": {"type": "string", "description": "The values that would be valid."},
            "retryAfterMs": {"type": "integer"},
            "currentToken": _CURRENT_TOKEN,
            "ageMs": _AGE,
            "requestId": {"type": "string", "description": "The same as the X-Request-Id header."},
            "holder": _object(
                {
                    "clientId": {"type": "string"},
                    "lockToken": {"type": "integer"},
                    "acquiredAt": _SINCE,
                }
            ),
        },
        "required": ["type", "title", "status", "detail", "success", "outcome"],
        "additionalProperties": False,
    },
    "Health": {"type": "object", "properties": {"status": {"type": "string"}}},
    "Status": {"type": "object", "properties": {"id": {"type": "integer"}}},
}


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
_RECORDS = (
    _query("resource", _NAME, "Only records of this lock."),
    _query("prefix", _NAME, "Only records of locks whose names start with this."),
    _query("owner", _OWNER, "Only records with this owner."),
    _query("token", _TOKEN, "Only records with this fencing token."),
    _query("operation", {"enum": list(OPERATIONS)}, "Only records of this operation."),
    _query("since", {"type": "string"}, "Start time (inclusive): a timestamp such as 2026-11-25T13:00:00Z, or an age such as 90s, 2h or 7d."),
    _query("until", {"type": "string"}, "End time (exclusive), in the same format. It must be later than `since`."),
    _query("from", {"type": "string", "pattern": "^[0-9]{1,16}(\\.[0-9]{1,16})?$"}, "Where to start: the `nextFrom` of the previous page."),
    _query("limit", {"type": "integer", "minimum": 1, "maximum": limits.AUDIT_PAGE_MAX}, "Maximum records per page; the default is 100."),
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
    "A retry gets the same outcome, even if that was a refusal, so use a new key for each new acquire.",
}
_RESOURCE = {
    "name": "resource",
    "in": "path",
    "required": True,
    "schema": _NAME,
    "description": "The lock's name, percent-encoded. Most HTTP clients remove . and .. from a path, so list those two names by prefix.",
}


def document() -> dict[str, Any]:
    """Return the document."""
    plain = {"200": {"description": "The Prometheus text format.", "content": {"text/plain": {}}}}
    locks = "/api/v1/locks"
    return {
        "openapi": "3.1.0",
        "info": {"title": "raftlock", "version": package_version(), "description": "A replicated lock service. Any node accepts any request and forwards it to the leader. In a request body, null counts as absent. Errors are RFC 9457 problem details."},
        "paths": {
            f"{locks}/acquire": _post(
                "acquire", "Acquire a lock", "Acquire", _answers("Granted", 409, 422, *_WRITE), _KEY
            ),
            f"{locks}/renew": _post("renew", "Renew a lock's lease", "Grant", _answers("Granted", 409, *_WRITE)),
            f"{locks}/release": _post("release", "Release a lock", "Grant", _answers("Released", *_WRITE)),
            f"{locks}/check": _post("check", "Check whether a token holds a lock", "Grant", _answers("Checked", *_WRITE)),
            f"{locks}/force-release": _post(
                "end", "Force-release a lock", "Ending", _answers("Ended", *_WRITE)
            ),
            f"{locks}/{{resource}}": _get(
                "get", "Show who holds a lock", _answers("Lock", 404, *_READ), _RESOURCE, _STALE
            ),
            locks: _get(
                "list",
                "List locks, sorted by name",
                _answers("Locks", *_READ),
                _query("prefix", {"type": "string", "maxLength": limits.RESOURCE_SIZE_MAX}, "Only locks whose names start with this."),
                _query("owner", {"type": "string", "maxLength": limits.RESOURCE_SIZE_MAX}, "Only locks of this owner. Cannot be combined with prefix."),
                _query("cursor", {"type": "string", "maxLength": limits.CURSOR_SIZE_MAX}, "The cursor from the previous page."),
                _query("limit", {"type": "integer", "minimum": 1, "maximum": limits.LIST_PAGE_MAX}, "Maximum locks per page; the default is 100."),
                _STALE,
            ),
            "/api/v1/audit": _get(
                "records", "Read this node's audit log, oldest first", _answers("Records", 404, *_READ), *_RECORDS
            ),
            "/healthz": _get("healthz:", "Liveness probe", _answers("Health")),
            "/readyz": _get("readyz:", "Readiness probe", _answers("Health", 503)),
            "/statusz": _get("statusz:", "Show this node's status", _answers("Status", 403)),
            "/metrics": _get("metrics", "Prometheus metrics", plain | {k: v for k, v in _answers("Health", 404).items() if k != "200"}),
            "/api/v1/openapi.json": _get("document", "This OpenAPI document", _answers("Health", 403)),
        },
        "components": {
            "schemas": SCHEMAS,
            "securitySchemes": {"bearer": {"type": "http", "scheme": "bearer", "description": "An API key from `raftlock access key`."}},
        },
    }  # fmt: skip
