"""Readable descriptions of script steps, frames and messages, for counterexamples."""

from raftlock.raft import Message
from raftlock_wire.codec import unpack
from raftlock_wire.messages import Event, Op
from raftlock_wire.status import Status
from tests.verification.explore.lease_client import Act


def act_in_words(act: Act) -> str:
    """Describe a step of a script."""
    if act.verb != "acquire":
        return f"{act.verb} {act.resource}"
    kind = f"with {act.ttl_ms} ms" if act.ttl_ms else "in its session"
    what = " and ".join(_claim_in_words(*claim) for claim in act.claims) or act.resource
    return f"acquire {what} {kind}" + (", waiting" if act.wait_ms else "")


def _claim_in_words(resource: str, weight: int, limit: int) -> str:
    if limit == 1:
        return resource
    return f"{resource} ({weight} of {limit})" if limit else f"{resource} (shared)"


def requests_in(frame: bytes) -> str:
    """Describe the requests in a client's frame."""
    parts = []
    for request in unpack(frame):
        fields = " ".join(str(f) for f in request[2:] if f is not None)
        parts.append(f"{Op(request[0]).name} {fields}")
    return "; ".join(parts)


def answers_in(frame: bytes) -> str:
    """Describe the answers and events in a frame for a client."""
    parts = []
    for message in unpack(frame, array_count_max=1 << 20)[1:]:
        if message[0]:
            name, fields = Status(message[1]).name, message[3:]
        else:
            name, fields = f"event {Event(message[1]).name}", message[2:]
        parts.append(f"{name} {' '.join(map(str, fields))}".strip())
    return "; ".join(parts)


def message_in_words(message: Message) -> str:
    """Describe a Raft message."""
    fields = {name: getattr(message, name) for name in type(message).__struct_fields__}
    if "entries" in fields:
        fields["entries"] = "+".join(f"{e.index}:{e.term}" for e in fields["entries"]) or "none"
    parts = ", ".join(f"{name} {value}" for name, value in fields.items() if value is not False)
    return f"{type(message).__name__}({parts})"
