"""The JSON schemas of the API's bodies, for its OpenAPI document. Those of requests are derived from `structs`."""

from typing import Any

import msgspec

from raftlock.gateways.http.endpoints.watch import CLOSED, GONE
from raftlock.gateways.http.parsing import structs
from raftlock.gateways.http.parsing.bodies import KNOWN_FIELDS
from raftlock.gateways.http.problems import KINDS, URN
from raftlock_wire.messages import GrantState
from raftlock_wire.watching import Kind

_schema = msgspec.json.schema
NAME, OWNER, TOKEN = _schema(structs.Name), _schema(structs.Owner), _schema(structs.Token)
_SERIAL = _schema(structs.Serial)
_METADATA = {**_schema(structs.Metadata), "type": ["object", "null"]}
_LIMIT = {**_schema(structs.Limit), "type": ["integer", "null"]}
_MS = {"type": ["integer", "null"], "format": "int64", "minimum": 0}
_MAYBE_TOKEN = {"type": ["integer", "null"], "format": "int64", "minimum": 1}
_CURRENT_TOKEN = {
    **_MAYBE_TOKEN,
    "description": "The token of the lock's oldest holder, or null if it is free.",
}
_LOCK_ID = {
    "type": "string",
    "description": "resourceId#lockToken, for logs. Requests identify a lock by its two parts.",
}
_SINCE = {
    "type": "integer",
    "format": "int64",
    "description": "When the lock was granted, or the waiter joined the queue, in Unix milliseconds.",
}


def _object(properties: dict[str, Any], *, optional: tuple[str, ...] = ()) -> dict[str, Any]:
    return {
        "type": "object",
        "properties": properties,
        "required": [name for name in properties if name not in optional],
        "additionalProperties": False,
    }


def _body(kind: type[msgspec.Struct]) -> dict[str, Any]:
    """Describe a request body, in which the API's other fields are ignored."""
    (reference,), components = msgspec.json.schema_components([kind], ref_template="{name}")
    schema = _null_is_absent(reference, components)
    if token := schema["properties"].get("lockToken"):
        types = [token["type"]] if "lockToken" in schema["required"] else token["type"]
        token |= {"type": [*types, "string"], "pattern": "^[0-9]{1,16}$"}
    if locks := schema["properties"].get("locks"):
        locks["items"] = _body(structs.Grant)
    ignored = "|".join(sorted(KNOWN_FIELDS - schema["properties"].keys()))
    return {
        **schema,
        "patternProperties": {f"^({ignored})$": {"description": "Ignored by this endpoint."}},
    }


def _null_is_absent(schema: dict[str, Any], components: dict[str, Any]) -> dict[str, Any]:
    """Return a schema without references, whose objects allow null wherever they allow a member to be absent."""
    if "$ref" in schema:
        return _null_is_absent(components[schema["$ref"]], components)
    if "items" in schema:
        return {**schema, "items": _null_is_absent(schema["items"], components)}
    if "properties" in schema:
        properties = {
            name: _null_is_absent(one if name in schema["required"] else _or_null(one), components)
            for name, one in schema["properties"].items()
        }
        return {**schema, "properties": properties, "additionalProperties": {"type": "null"}}
    if "additionalProperties" in schema:
        return {**schema, "additionalProperties": _or_null(schema["additionalProperties"])}
    return schema


def _or_null(schema: dict[str, Any]) -> dict[str, Any]:
    return {**schema, "type": [schema["type"], "null"]}


_COUNT = {"type": "integer", "minimum": 0}
_ELAPSED = {
    **_COUNT,
    "format": "int64",
    "description": "Milliseconds since acquiredAt, by this node's clock.",
}
_SHOWN_TERMS = {
    "shared": _schema(structs.Shared),
    "limit": _LIMIT,
    "weight": _schema(structs.Weight),
    "offer": {
        "type": "boolean",
        "description": "True if the lock was offered to a waiter that has not taken it up.",
    },
}
_FORCING = {
    **_object(
        {
            "lockToken": TOKEN,
            "clientId": {"type": "string", "description": "The owner that was forced out."},
            "forcedBy": {
                "type": "string",
                "description": "The authenticated name of who did it; empty without authentication.",
            },
            "forcedFrom": {
                "type": "string",
                "description": "The address that the request came from.",
            },
            "forcedAt": {"type": "integer", "format": "int64", "description": "Unix milliseconds."},
            "reason": {"type": "string"},
        }
    ),
    "description": "Who force-released a grant, and why.",
}

_LOCK = {
    "resourceId": NAME,
    "state": {
        "enum": [state.name for state in GrantState],
        "description": "OFFERED: being handed to a waiter. ENDING: force-released, and freed when its lease expires. WAITING: in the queue, with lockToken 0.",
    },
    "lockToken": {"type": "integer", "format": "int64", "minimum": 0},
    "lockId": _LOCK_ID,
    "clientId": OWNER,
    "session": {"type": "integer", "description": "The ID of the session that acquired the lock."},
    "ttl": {
        "type": "number",
        "minimum": 0,
        "description": "Lease duration in seconds, or 0 if the lock lasts as long as its session.",
    },
    "acquiredAt": _SINCE,
    "elapsedMs": _ELAPSED,
    "principal": {
        "type": "string",
        "description": "The holder's authenticated name (API key, JWT or client certificate); empty without authentication.",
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
_CLAIM = {**_SHOWN_TERMS, "names": {**_COUNT, "description": "How many names its acquire claims."}}
_DESCRIPTION = {
    "holderCount": {**_COUNT, "description": "The holders on all pages."},
    "totalWeight": {**_COUNT, "format": "int64", "description": "What they weigh together."},
    "smallestLimit": {
        **_LIMIT,
        "description": "The smallest limit that a holder has stated.",
    },
    "waiters": _LOCK["waiters"],
    "holders": {"type": "array", "items": _object(_LOCK | _CLAIM), "description": "Oldest first."},
    "queue": {
        "type": "array",
        "items": _object(_LOCK | _CLAIM),
        "description": "The waiters in order, which follow the last holder.",
    },
    "forcings": {
        "type": "array",
        "items": _FORCING,
        "description": "The latest force-releases, latest first.",
    },
    "cursor": {
        "type": ["string", "null"],
        "description": "Pass this to get the next page; null on the last page. A page before the last may be short or empty.",
    },
    "ageMs": _AGE,
}
_GRANT = {"resourceId": NAME, "lockToken": TOKEN, "clientId": OWNER, "acquiredAt": _SINCE}
_EVENT = {
    "kind": {"enum": [*map(str, Kind), GONE, CLOSED]},
    "cause": {"type": ["string", "null"], "description": "Of ended, gone, reset and closed."},
    "detail": {"type": "string", "description": "Of closed."},
    **_GRANT,
    "state": _LOCK["state"],
    "metadata": _METADATA,
    **_SHOWN_TERMS,
}

_SHARD = {**_COUNT, "description": "The shard's number. Only a set of shards states it."}
_RECORD = {
    "type": "object",
    "properties": {
        "shard": _SHARD,
        "index": {"type": "integer", "minimum": 1},
        "position": {"type": "integer", "minimum": 0},
        "time": {"type": "string"},
        "operation": {"type": "string"},
        "status": {"type": "string"},
    },
    "required": ["index", "position", "time", "operation", "status"],
    "description": "An audit record. docs/audit.md describes all its fields.",
}
_COVERAGE = {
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

SCHEMAS: dict[str, Any] = {
    **{kind.__name__: _body(kind) for kind in structs.BODIES},
    "MetadataChanged": _object({"success": {"const": True}, "serial": _SERIAL}),
    "RunBegun": _object(
        {
            "success": {"const": True},
            "due": {"type": "boolean", "description": "False if the period is done: skip the job."},
            "periodStart": {**_COUNT, "format": "int64", "description": "Unix milliseconds."},
        }
    ),
    "Cancelled": _object({"success": {"const": True}}),
    "RunFinished": _object({"success": {"const": True}}),
    "Granted": _object(
        {
            "success": {"const": True},
            "lockToken": TOKEN,
            "lockId": _LOCK_ID,
            "ttl": {
                "type": "number",
                "minimum": 0,
                "description": "Lease duration in seconds.",
            },
            "expiresAt": {
                **_MS,
                "description": "When you must stop using the lock unless you renew it, in Unix milliseconds by the node's clock. A margin for clock drift is already subtracted.",
            },
            "expiresInMs": {**_MS, "minimum": 1, "description": "Milliseconds until expiresAt."},
        }
    ),
    "Released": _object(
        {
            "success": {"const": True},
            "released": {
                "type": ["boolean", "null"],
                "description": "False if the token no longer held the lock. Null if a failover hid whether this request ended it.",
            },
            "forcing": _FORCING,
        },
        optional=("forcing",),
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
            "forcing": _FORCING,
        },
        optional=("forcing",),
    ),
    "Lock": _object(_LOCK | _DESCRIPTION),
    "Locks": _object(
        {
            "locks": {"type": "array", "items": _object(_LOCK | _CLAIM, optional=(*_CLAIM,))},
            "cursor": _DESCRIPTION["cursor"],
            "ageMs": _AGE,
        }
    ),
    "Leader": _object(
        {
            **_GRANT,
            "value": {
                "type": "string",
                "description": "The key `value` of the leader's metadata, or empty.",
            },
            "elapsedMs": _ELAPSED,
            "ageMs": _AGE,
        }
    ),
    "Event": {**_object(_EVENT), "required": ["kind"]},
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
            **_COVERAGE,
            "shards": {
                "type": "array",
                "items": _object({"shard": _SHARD, **_COVERAGE}),
                "description": "Only in a set of shards: those that were read. With more than one, appliedIndex, oldest and spans are only here.",
            },
        },
        optional=(*_COVERAGE, "shards"),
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
            "quota": {
                "type": "string",
                "description": "The quota or cluster limit that was reached.",
            },
            "limit": {"type": "integer", "format": "int64", "description": "Its value."},
            "currentToken": _CURRENT_TOKEN,
            "resourceId": {**NAME, "description": "The name that was in the way."},
            "forcing": _FORCING,
            "serial": _SERIAL,
            **_DESCRIPTION,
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


def _batch(success: str) -> dict[str, Any]:
    outcomes = {
        "type": "array",
        "items": {"oneOf": [SCHEMAS[success], SCHEMAS["Problem"]]},
        "description": "For each lock of the request, in order: the response that it would have had alone.",
    }
    return _object({"locks": outcomes})


SCHEMAS |= {"RenewedMany": _batch("Granted"), "ReleasedMany": _batch("Released")}
