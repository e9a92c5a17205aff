"""Writes wire/vectors/ and the example session of PROTOCOL.md: `python -m tests.unit.wire.vectors`.

Requests come from `samples.py`, and everything that a server says from a recording of production replicas.
"""

import json
from typing import Any

from raftlock_wire.codec import pack, unpack
from raftlock_wire.messages import Event, Op
from raftlock_wire.shards import placement_key, shard_of
from tests.unit.wire import document as doc
from tests.unit.wire import samples
from tests.unit.wire.dump import frame_lines
from tests.unit.wire.recorded import recorded
from tests.unit.wire.served import Served, messages

type Vector = dict[str, Any]
type Frame = tuple[str, str, bytes]
"""What it is, its direction, and its bytes."""


DUMPED = (4, 5)
"""The frames of the example session whose bytes the document explains."""


def frame(payload: bytes) -> bytes:
    """Return a payload behind its length."""
    return len(payload).to_bytes(4, "big") + payload


def to_json(value: Any) -> Any:
    """Return a value as the vectors have it: bytes as {"hex": ...}, tuples as lists."""
    if isinstance(value, bytes):
        return {"hex": value.hex()}
    if isinstance(value, dict):
        return {to_json(k): to_json(v) for k, v in value.items()}
    return [to_json(v) for v in value] if isinstance(value, list | tuple) else value


def from_json(value: Any) -> Any:
    """Return what `to_json` was given."""
    if isinstance(value, dict):
        if set(value) == {"hex"}:
            return bytes.fromhex(value["hex"])
        return {k: from_json(v) for k, v in value.items()}
    return tuple(map(from_json, value)) if isinstance(value, list) else value


def _vector(name: str, encoded: bytes, **more: Any) -> Vector:
    return {"name": name, **to_json(more), "hex": frame(encoded).hex()}


def requests() -> list[Vector]:
    """Return frames of good requests."""
    return [_vector(name, pack(said), payload=said) for name, said in samples.GOOD.items()]


def placement() -> list[Vector]:
    """Return names with their placement keys and shards."""
    names = (
        "order:1", "{order:1}:pay", "ship:{order:1}", "a{b}c{d}", "{}x{y}", "{{a}}", "}a{", "{open", "{}",
        "größe", "{锁}:1", "🔒", *(f"job/{n}" for n in range(8)),
    )  # fmt: skip
    return [
        {
            "name": name,
            "key": placement_key(name),
            "shards": {str(count): shard_of(name, count) for count in (1, 2, 3, 7, 64)},
        }
        for name in names
    ]


def encodings() -> list[Vector]:
    """Return good requests in longer formats."""
    found = []
    for op, request in samples.USUAL.items():
        said = (request,)
        found.append(_vector(f"{op.name.lower()}, longest", samples.longest(said), payload=said))
        found.append(_vector(f"{op.name.lower()}, signed", samples.signed(said), payload=said))
    metadata = (samples.with_field(samples.USUAL[Op.ACQUIRE], 9, {"host": "h1"}),)
    return [*found, _vector("metadata, longest", samples.longest(metadata), payload=metadata)]


def invalid() -> list[Vector]:
    """Return frames that must be refused."""
    too_large = {
        "name": "a length above the limit",
        "goodbye": "frame_too_large",
        "hex": "00100001",
    }
    refused = [
        _vector(bad.name, bad.payload, **({"goodbye": bad.goodbye} if bad.goodbye else {"field": bad.field}))
        for bad in samples.bad(doc.read())
    ]  # fmt: skip
    return [too_large, *refused]


def answers() -> list[Vector]:
    """Return recorded answers."""
    return [
        _vector(r.name, r.payload, request=r.request, payload=unpack(r.payload))
        for r in recorded()
        if r.request is not None
    ]


def events() -> list[Vector]:
    """Return recorded events."""
    return [
        _vector(r.name, r.payload, payload=unpack(r.payload))
        for r in recorded()
        if r.request is None
    ]


def session() -> list[Vector]:
    """Return the example session."""
    return [
        _vector(title, data[4:], direction=direction, payload=unpack(data[4:]))
        for title, direction, data in example_session()
    ]


def link() -> list[Vector]:
    """Record a gateway's link, and then the frames that end one."""
    served = Served(version=12)
    served.until_served()
    connection = served.connect(principal="gateway", may_link=True)
    found: list[Vector] = []

    def send(title: str, *said: Any) -> list[Any]:
        found.append(_vector(title, pack(said), direction=">", payload=said))
        frames = served.send(connection, pack(said))
        found.extend(
            _vector(f"reply {n} to: {title}", data, direction="<", payload=unpack(data))
            for n, data in enumerate(frames, 1)
        )
        return messages(frames)

    ann, bob = ("ann", "192.0.2.8:50001"), ("jwt:api:bob", "[2001:db8::9]:50002")
    send("the hello, an ordinary frame", samples.USUAL[Op.LINK])
    ((*_, session, _, _),) = send(
        "the gateway opens its session", [None], [(Op.OPEN_SESSION, 2, bytes(range(16)), 10_000)]
    )
    answers = send(
        "two callers acquire one lock, and the gateway keeps its session alive",
        [ann, bob, None],
        [
            (Op.ACQUIRE, 3, session, 0, 1, "order:1", "me", 10_000, 0, None),
            (Op.ACQUIRE, 4, session, 1, 1, "order:1", "you", 10_000, 5_000, None),
            (Op.KEEP_ALIVE, 5, session),
        ],
    )
    grant = ("order:1", next(answer[4] for answer in answers if answer[0] == 3))
    send("a caller releases the lock of another", [bob], [(Op.RELEASE, 6, *grant)])
    send("the holder releases, and an event tells the waiter", [ann], [(Op.RELEASE, 7, *grant)])
    report = (Op.REPORT_REFUSAL, 8, "access_key", "the API key is not in the access file")
    send("the gateway reports a refused credential", [("", "192.0.2.9:50003")], [report])
    first, second, third = (bytes([number]) * 16 for number in (1, 2, 3))
    keyed = [
        (Op.ACQUIRE_KEYED, 9, first, [("order:2", 1, 1)], "me", 10_000, 0, {"job": "7"}),
        (Op.ACQUIRE_KEYED, 10, second, [("order:2", 1, 0)], "you", 10_000, 0, None),
        (Op.ACQUIRE_KEYED, 11, third, [("order:2", 1, 1)], "you", 10_000, 5_000, None),
    ]
    send("keyed acquires are granted, refused and queued", [ann, bob, bob], keyed)
    send("keyed acquires are repeated", [ann, bob, bob], keyed)
    late = (Op.ACQUIRE_KEYED, 12, bytes([4]) * 16, [("order:2", 1, 1)], "me", 10_000, 0, None)
    cancels = [(Op.CANCEL_KEYED, *one[1:]) for one in (keyed[2], keyed[0], late)]
    send("a waiter, a grant and an unknown key are cancelled", [bob, ann, ann], cancels)
    send("the acquire of a cancelled key arrives", [ann], [late])
    for name, payload in samples.bad_link_frames().items():
        connection = served.connect(may_link=True)
        served.ask(connection, *samples.USUAL[Op.LINK])
        ((_, event, code, _),) = messages(served.send(connection, payload))
        assert (event, connection in served.closed) == (Event.GOODBYE, True)
        found.append(_vector(name, payload, direction=">", payload=unpack(payload), goodbye=code))
    return found


FRAME_FILES = {
    "requests": requests,
    "encodings": encodings,
    "invalid": invalid,
    "answers": answers,
    "events": events,
    "session": session,
    "link": link,
}
FILES = {**FRAME_FILES, "placement": placement}


def example_session() -> list[Frame]:
    """Record hello, session, acquire, renewal and release."""
    served = Served()
    served.until_served()
    connection = served.connect()
    frames: list[Frame] = []

    def ask(title: str, *request: Any) -> Any:
        payload = pack([request])
        frames.append((title, ">", frame(payload)))
        (answer,) = served.send(connection, payload)
        frames.append(("its answer", "<", frame(answer)))
        return messages([answer])[0]

    ask("HELLO: versions 1 to 1, any cluster", Op.HELLO, 1, 1, 1, None, None, "example")
    opened = ask("OPEN_SESSION: for 60 s", Op.OPEN_SESSION, 2, bytes(range(16)), 60_000)
    key = (opened[3], 0, 1)
    granted = ask(
        "ACQUIRE: a lease of 10 s, without waiting",
        *(Op.ACQUIRE, 3, *key, "order:1", "me", 10_000, 0, None),
    )
    grant = ("order:1", granted[4])
    served.advance(3_000)
    ask("RENEW: three seconds later", Op.RENEW, 4, [grant])
    ask("RELEASE", Op.RELEASE, 5, *grant)
    return frames


def session_text(frames: list[Frame]) -> str:
    """Return the example session as the document shows it: payloads, and the acquire's bytes."""
    document = doc.read()
    codes: dict[int, int] = {}
    lines: list[str] = []
    for position, (title, direction, data) in enumerate(frames):
        if direction == ">":
            lines += ["", f"# {title}"]
        lines.append(f"{direction} {json.dumps(to_json(unpack(data[4:])))}")
        if position in DUMPED:
            lines += frame_lines(document, direction, data, codes)
    return "\n".join(lines[1:]) + "\n"


def with_session(text: str, session: str) -> str:
    """Return the document with this example session in place of the one that it has."""
    head, _, rest = text.partition(doc.SESSION_HEADING)
    before, _, rest = rest.partition("```\n")
    _, _, after = rest.partition("```\n")
    return f"{head}{doc.SESSION_HEADING}{before}```\n{session}```\n{after}"


def load(name: str) -> list[Vector]:
    """Return the vectors of a file."""
    vectors: list[Vector] = json.loads((doc.VECTORS / f"{name}.json").read_text())
    return vectors


def main() -> None:
    """Write everything anew, except the released example of a node's status, which only grows."""
    doc.VECTORS.mkdir(exist_ok=True)
    for name, make in FILES.items():
        kept = {vector["name"]: vector for vector in load(name) if vector["name"] == "node status"}
        made = [kept.get(vector["name"], vector) for vector in make()]
        lines = ",\n".join(json.dumps(vector, ensure_ascii=False) for vector in made)
        (doc.VECTORS / f"{name}.json").write_text(f"[\n{lines}\n]\n")
    text = doc.PATH.read_text()
    doc.PATH.write_text(with_session(text, session_text(example_session())))


if __name__ == "__main__":
    main()
