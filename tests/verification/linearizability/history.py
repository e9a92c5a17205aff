"""Histories: what each process asked and was told, and when, as JSON lines that any checker can read.

    {"process": 3, "type": "invoke", "f": "acquire", "value": {"resource": "r", ...}, "time_ns": 17, "node": 1}
    {"process": 3, "type": "ok", "f": "acquire", "value": {"status": "OK", "token": 41, "deadline_ns": 99}, "time_ns": 23, ...}

A process has one operation at a time. `type` is `invoke`, followed by `ok` or `fail`, which are final, or by `info`: the
operation may take effect at any later time, or never. `f` is one of FUNCTIONS. All times are on one monotonic clock.

An invocation's `value` has `resource` and, where they apply, `owner`, `session`, `slot`, `n`, `token`, `ttl_ms` (null for a
lock in a session) and `wait_ms`. A release adds `held_until_ns`: until when its client relied on the lock.

An acquire may have `claims`, a list of [resource, weight, limit] whose first name is `resource`; a limit of 0 means none.
Without it, the acquire is exclusive. The other operations on a grant may use any of its names.

A response's `value` has `status` and, where they apply, `token`, `holder_token`, `deadline_ns` (until when the client relies on
the lock; guarantee 10), `queued_ns` (when it learned that it was queued) and `keys` (how many request keys an acquire may have
used; 1 by default). A refused acquire of several names adds the `resource` that `holder_token` holds. For a get,
`holder_token` is the oldest holder, and `holder_tokens` may list them all.
"""

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path
from typing import Any, NamedTuple

NEVER_NS = 1 << 62
"""The return time of an operation whose outcome is unknown."""

NO_LIMIT = 1 << 62
"""The limit of a shared claim."""

FUNCTIONS = frozenset(
    ("acquire", "renew", "change_ttl", "release", "cancel", "check", "get", "force_release")
)
_TYPES = frozenset(("invoke", "ok", "fail", "info"))


class HistoryError(ValueError):
    """A line is not a valid event, or is inconsistent with the lines before it."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(f"line {line}: {problem}")
        self.line, self.problem = line, problem


class Outcome(Enum):
    """How an operation ended, as far as its process knows."""

    OK = "ok"
    FAIL = "fail"
    INFO = "info"


class Claim(NamedTuple):
    """What an acquire asks of one name. The default is exclusive."""

    resource: str
    weight: int = 1
    limit: int = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """One operation, from its invocation to its response."""

    id: int
    """Its position among the history's invocations."""
    process: int | str
    f: str
    outcome: Outcome
    call_ns: int
    return_ns: int
    asked: dict[str, Any] = field(hash=False)
    """The value of the invocation."""
    told: dict[str, Any] = field(hash=False)
    """The value of the response, or empty if there was none."""
    node: int | str | None = None

    @property
    def resource(self) -> str:
        """Return the name of the lock, or the first of several."""
        return str(self.asked["resource"])

    @property
    def claims(self) -> tuple[Claim, ...]:
        """Return what an acquire asks for."""
        claims = self.asked.get("claims") or [(self.resource, 1, 1)]
        return tuple(Claim(name, weight, limit or NO_LIMIT) for name, weight, limit in claims)

    @property
    def names(self) -> tuple[str, ...]:
        """Return every name in the request."""
        return tuple(claim.resource for claim in self.claims)

    @property
    def status(self) -> str:
        """Return the status of the response, or "" if there was none."""
        return str(self.told.get("status", ""))

    @property
    def token(self) -> int:
        """Return the token that it was granted or that it names, or 0."""
        return int(self.told.get("token") or self.asked.get("token") or 0)

    @property
    def holder_token(self) -> int:
        """Return the holder's token according to the response, or 0."""
        return int(self.told.get("holder_token") or 0)

    @property
    def deadline_ns(self) -> int:
        """Return until when the response lets the client rely on the lock, or 0."""
        return int(self.told.get("deadline_ns") or 0)

    def __str__(self) -> str:
        end = "?" if self.return_ns == NEVER_NS else f"{self.return_ns / 1e6:.3f}"
        told = ", ".join(f"{name}={value}" for name, value in self.told.items())
        named = f" token={self.asked['token']}" if self.asked.get("token") else ""
        named += f" claims={self.asked['claims']}" if self.asked.get("claims") else ""
        return (
            f"[{self.call_ns / 1e6:.3f} to {end} ms] process {self.process}: {self.f} {self.resource!r}{named}"
            f" -> {self.outcome.value} {told}".rstrip()
        )


def read_history(path: Path) -> list[Operation]:
    """Read a history from a JSON Lines file. Raise HistoryError, which names the line."""
    with path.open(encoding="utf-8") as lines:
        return operations(_events(lines))


def _events(lines: Iterable[str]) -> Iterator[Any]:
    for number, line in enumerate(lines, 1):
        if not line.strip():
            continue
        try:
            yield json.loads(line)
        except json.JSONDecodeError as error:
            raise HistoryError(number, f"not JSON: {error}") from error


def operations(events: Iterable[Any]) -> list[Operation]:
    """Pair invocations with their responses. An invocation without one has an unknown outcome."""
    open_calls: dict[int | str, tuple[int, dict[str, Any]]] = {}
    found: dict[int, Operation] = {}
    count = 0
    for number, event in enumerate(events, 1):
        _check_event(number, event)
        process = event["process"]
        if event["type"] == "invoke":
            if process in open_calls:
                raise HistoryError(number, f"process {process} invokes twice without an answer")
            if not isinstance(event["value"].get("resource"), str):
                raise HistoryError(number, "an invocation names its resource: value.resource")
            _check_claims(number, event["value"])
            open_calls[process] = (count, event)
            count += 1
            continue
        if process not in open_calls:
            raise HistoryError(number, f"process {process} is answered without an invocation")
        place, call = open_calls.pop(process)
        if call["f"] != event["f"]:
            raise HistoryError(number, f"{event['f']} answers {call['f']} of process {process}")
        found[place] = _operation(place, call, event)
    for place, call in open_calls.values():
        found[place] = _operation(place, call, None)
    return [found[place] for place in sorted(found)]


def _check_event(number: int, event: Any) -> None:
    if not isinstance(event, dict):
        raise HistoryError(number, "not an object")
    for name, kinds in (
        ("process", (int, str)),
        ("type", (str,)),
        ("f", (str,)),
        ("value", (dict,)),
        ("time_ns", (int,)),
    ):
        if not isinstance(event.get(name), kinds):
            raise HistoryError(number, f"{name} is {event.get(name)!r}")
    if event["type"] not in _TYPES:
        raise HistoryError(number, f"type is {event['type']!r}: one of {', '.join(sorted(_TYPES))}")
    if event["f"] not in FUNCTIONS:
        raise HistoryError(number, f"f is {event['f']!r}: one of {', '.join(sorted(FUNCTIONS))}")


def _check_claims(number: int, value: dict[str, Any]) -> None:
    claims = value.get("claims", [(value["resource"], 1, 1)])
    if not isinstance(claims, list | tuple) or not claims:
        raise HistoryError(number, f"claims is {claims!r}: a list of [resource, weight, limit]")
    for claim in claims:
        match claim:
            case [str(), int(weight), int(limit)] if 1 <= weight <= (limit or 1):
                pass
            case _:
                raise HistoryError(
                    number,
                    f"a claim is {claim!r}: [resource, weight, limit], with a weight from 1 to the limit",
                )
    names = [claim[0] for claim in claims]
    if names[0] != value["resource"] or len(set(names)) < len(names):
        raise HistoryError(number, f"claims names {names}: distinct names, value.resource first")


def _operation(place: int, call: dict[str, Any], answer: dict[str, Any] | None) -> Operation:
    outcome = Outcome.INFO if answer is None else Outcome(answer["type"])
    unknown = answer is None or outcome is Outcome.INFO
    return Operation(
        id=place,
        process=call["process"],
        f=call["f"],
        outcome=outcome,
        call_ns=call["time_ns"],
        return_ns=NEVER_NS if unknown or answer is None else answer["time_ns"],
        asked=call["value"],
        told={} if answer is None else answer["value"],
        node=call.get("node"),
    )
