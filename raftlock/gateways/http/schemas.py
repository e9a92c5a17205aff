"""The JSON schemas of the API's bodies, for its OpenAPI document."""

from typing import Any

from raftlock.gateways.http.bodies import KNOWN_FIELDS
from raftlock.gateways.http.problems import KINDS, URN
from raftlock.gateways.http.watch import CLOSED, GONE
from raftlock_wire import limits
from raftlock_wire.messages import GrantState
from raftlock_wire.watching import Kind

NAME = {
    "type": "string",
    "minLength": 1,
    "maxLength": limits.RESOURCE_SIZE_MAX,
    "description": f"The lock's name, at most {limits.RESOURCE_SIZE_MAX} bytes of UTF-8.",
}
OWNER = {
    "type": "string",
    "minLength": 1,
    "maxLength": limits.OWNER_SIZE_MAX,
    "description": "The owner: a label that identifies the holder to others. It is not authenticated.",
}
TOKEN = {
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


def _input(properties: dict[str, Any], *, optional: tuple[str, ...]) -> dict[str, Any]:
    """Describe an object in a request, in which null means absent."""
    nullable = {
        name: {**schema, "type": [schema["type"], "null"]} if name in optional else schema
        for name, schema in properties.items()
    }
    return {**_object(nullable, optional=optional), "additionalProperties": {"type": "null"}}


def _body(properties: dict[str, Any], *, optional: tuple[str, ...] = ()) -> dict[str, Any]:
    """Describe a request body, in which the API's other fields are ignored."""
    ignored = "|".join(sorted(KNOWN_FIELDS - properties.keys()))
    return {
        **_input(properties, optional=optional),
        "patternProperties": {f"^({ignored})$": {"description": "Ignored by this endpoint."}},
    }


_COUNT = {"type": "integer", "minimum": 0}
_ELAPSED = {
    **_COUNT,
    "format": "int64",
    "description": "Milliseconds since acquiredAt, by this node's clock.",
}
_SERIAL = {
    **TOKEN,
    "description": "The number of a change of metadata, counted from 1 for each grant.",
}
_NEW_METADATA = {
    **_METADATA,
    "type": "object",
    "additionalProperties": {"type": ["string", "null"]},
}
_AMOUNT = {"type": "integer", "minimum": 1, "maximum": limits.CLAIM_LIMIT_MAX}
_TERMS: dict[str, Any] = {
    "shared": {
        "type": "boolean",
        "description": "A shared lock, which admits any number of other shared holders. It has no limit.",
    },
    "limit": {
        **_AMOUNT,
        "description": "A semaphore: the most that all holders may weigh together. 1 is an exclusive lock.",
    },
    "weight": {**_AMOUNT, "description": "How much of the limit this holder takes; 1 by default."},
}
_SHOWN_TERMS = {
    **_TERMS,
    "limit": {**_TERMS["limit"], "type": ["integer", "null"]},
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
        "description": "OFFERED: being handed to the next waiter. ENDING: force-released, and freed when its lease expires. WAITING: in the queue, with lockToken 0.",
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
_CLAIM = {**_SHOWN_TERMS, "names": {**_COUNT, "description": "How many names its acquire claims."}}
_DESCRIPTION = {
    "holderCount": {**_COUNT, "description": "The holders on all pages."},
    "totalWeight": {**_COUNT, "format": "int64", "description": "What they weigh together."},
    "smallestLimit": {
        **_AMOUNT,
        "type": ["integer", "null"],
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
            "resourceId": {
                **NAME,
                "description": "The lock's name. Required unless you send claims.",
            },
            **_TERMS,
            "claims": {
                "type": "array",
                "items": _input({"resourceId": NAME, **_TERMS}, optional=(*_TERMS,)),
                "minItems": 1,
                "maxItems": limits.CLAIMS_MAX,
                "description": "Distinct names to acquire all or none, under one token and one lease, instead of resourceId.",
            },
            "clientId": OWNER,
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
            "metadata": _NEW_METADATA,
        },
        optional=("resourceId", *_TERMS, "claims", "blocking", "timeout", "metadata"),
    ),
    "MetadataChange": _body(
        {"resourceId": NAME, "lockToken": TOKEN, "metadata": _NEW_METADATA, "serial": _SERIAL},
        optional=("serial",),
    ),
    "MetadataChanged": _object({"success": {"const": True}, "serial": _SERIAL}),
    "Grant": _body({"resourceId": NAME, "lockToken": TOKEN}),
    "Granted": _object(
        {
            "success": {"const": True},
            "lockToken": TOKEN,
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
            "forcing": _FORCING,
        },
        optional=("forcing",),
    ),
    "Ending": _body(
        {
            "resourceId": NAME,
            "lockToken": {
                **TOKEN,
                "description": "Release the lock only if this token holds it. Without it, a retry could release the next holder's lock. Required if the lock has several holders.",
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
