"""Who may do what: rules against their plain meaning, the access file's mistakes, and a node that goes by it."""

import logging
import os
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from hypothesis import given
from hypothesis import strategies as st

from raftlock.cli.commands.nodes.access import access_show
from raftlock.replica import replica as replica_module
from raftlock.replica.access.authorization import MAY, Access, Rights, Rule, denied
from raftlock.replica.access.principals import digest_of
from raftlock.server.config.access_file import AccessFile, new_key, read_access
from raftlock.server.config.schema import ConfigError
from raftlock.server.config.watched_files import LOOK_EVERY_S
from raftlock_wire import limits
from raftlock_wire.checks import FIELDS, GATEWAY_FIELDS
from raftlock_wire.messages import Event, ListBy, Op
from raftlock_wire.requests import TYPES, KeyRequest, Request, from_fields
from raftlock_wire.status import Status
from tests.unit.replica.kit import ACQUIRE, RELEASE, Nodes, commands_of, keep_alive, renew
from tests.unit.wire.samples import USUAL

FREE = {
    Op.HELLO, Op.ATTACH, Op.KEEP_ALIVE, Op.CLOSE_SESSION, Op.CANCEL, Op.RENEW, Op.CHANGE_TTL, Op.RELEASE,
    Op.NODE_STATUS, Op.MEMBERS, Op.SETTINGS, Op.CHANGE_METADATA, Op.WATCH_ACK, Op.LINK, Op.FINISH_RUN,
}  # fmt: skip
"""What rests on a session or a token that is the client's own, or tells of no lock."""
MINE, OTHERS = 7, 8
"""Sessions: one that the connection carries, and one that it does not."""
HELLO, GET, FORCE = int(Op.HELLO), int(Op.GET), int(Op.FORCE_RELEASE)
KEYS = {name: f"the key of {name}" for name in ("billing", "ops", "gone")}
FILE = """
[keys]
billing = "sha256:{billing}"
ops = ["sha256:{old}", "sha256:{ops}"]

[[allow]]
who = ["billing"]
may = ["lock"]
locks = ["billing/"]

[[allow]]
who = ["ops"]
may = ["read", "force", "members"]
"""

# the rules

names = st.sampled_from(["a", "b", "*", ""])
texts = st.sampled_from(["", "x", "x/", "x/y", "y", "ä"])
rules = st.lists(
    st.builds(
        Rule,
        who=st.frozensets(names.filter(bool), max_size=3),
        may=st.frozensets(st.sampled_from(MAY), max_size=3),
        locks=st.lists(texts, max_size=3).map(tuple),
    ),
    max_size=4,
)


def of_locks(name: str) -> list[tuple[str, tuple[Any, ...]]]:
    """Return requests about a lock, each with the word that allows it."""
    return [
        ("lock", (ACQUIRE, 1, MINE, 0, 1, name, "me", 0, 0, None)),
        ("lock", (int(Op.ACQUIRE_CLAIMS), 1, MINE, 0, 1, ((name, 1, 0),), "me", 0, 0, None, ())),
        ("read", (GET, 1, name, False)),
        ("read", (int(Op.DESCRIBE), 1, name, "", 9, False)),
        ("read", (int(Op.WATCH), 1, 1, False, name, None)),
        ("read", (int(Op.CHECK), 1, name, 1)),
        ("force", (FORCE, 1, name, 1, "why", True)),
        ("read", (int(Op.AUDIT_READ), 1, 1, 0, name, None, None, None, None, None, None, 9)),
    ]


@given(rules, names, texts.filter(bool))
def test_lock_access_follows_principal_and_prefix_rules(
    rules: list[Rule], client: str, name: str
) -> None:
    """Some rule has the client or everybody, the word, and a beginning of the name; who may lock or force may read."""
    rights = Access({}, rules).rights(client)
    words = {
        word
        for rule in rules
        if (client and client in rule.who) or "*" in rule.who
        if any(name.startswith(begins) for begins in rule.locks)
        for word in rule.may
    }
    if words & {"lock", "force"}:
        words.add("read")
    for word, request in of_locks(name):
        assert (denied(from_fields(request), rights, {MINE}) == "") == (word in words), (
            word,
            request,
        )


@given(rules, names, texts)
def test_multi_name_reads_need_the_right_to_every_name(
    rules: list[Rule], client: str, begins: str
) -> None:
    """A list or the audit of a prefix is refused as soon as one name with it would be."""
    rights = Access({}, rules).rights(client)
    each = all(
        not denied(from_fields((GET, 1, begins + rest, False)), rights, ())
        for rest in ("", "\x00", "é")
    )
    # A name is never empty: what is left of the beginnings decides.
    fine = each if begins else "" in rights.read
    listing = (int(Op.LIST), 1, int(ListBy.PREFIX), begins, "", 9, False)
    records = (int(Op.AUDIT_READ), 1, 1, 0, None, begins or None, None, None, None, None, None, 9)
    holders = (int(Op.LIST), 1, int(ListBy.HOLDERS_BY_PREFIX), begins, "", 9, False)
    watch = (int(Op.WATCH), 1, 1, True, begins, None)

    for request in (listing, records, holders, watch):
        assert (not denied(from_fields(request), rights, ())) == fine, request


ALL = Rights(lock=("",), read=("",), force=("",), members=True, backup=True)
NOTHING = Rights(lock=(), read=(), force=(), members=False)
SOME = NOTHING._replace(read=("m",))


@pytest.mark.parametrize(
    ("request_", "rights", "fine"),
    [
        ((int(Op.LIST), 1, int(ListBy.OWNER), "me", "", 9, False), NOTHING, False),
        ((int(Op.LIST), 1, int(ListBy.OWNER), "me", "", 9, False), ALL, True),
        ((int(Op.LIST), 1, int(ListBy.HOLDERS_BY_OWNER), "me", "", 9, False), SOME, True),
        ((int(Op.LIST), 1, int(ListBy.WAITERS_BY_OWNER), "me", "", 9, False), NOTHING, False),
        ((int(Op.LIST), 1, int(ListBy.WAITERS_BY_OWNER), "me", "", 9, False), ALL, True),
        ((int(Op.LIST), 1, int(ListBy.SESSION), MINE, "", 9, False), NOTHING, True),
        ((int(Op.LIST), 1, int(ListBy.SESSION), OTHERS, "", 9, False), NOTHING, False),
        ((int(Op.OPEN_SESSION), 1, b"n" * 16, 5_000), NOTHING, False),
        ((int(Op.OPEN_SESSION), 1, b"n" * 16, 5_000), NOTHING._replace(lock=("x",)), True),
        ((int(Op.ADD_MEMBER), 1, 4, "f", "a:1", "a:2"), ALL._replace(members=False), False),
        ((int(Op.PROMOTE_MEMBER), 1, 4, "f"), ALL._replace(members=False), False),
        ((int(Op.REMOVE_MEMBER), 1, 4, "f"), ALL._replace(members=False), False),
        ((int(Op.REMOVE_MEMBER), 1, 4, "f"), NOTHING._replace(members=True), True),
        ((int(Op.MEMBERS), 1), NOTHING, True),
        ((int(Op.CHANGE_SETTING), 1, "s", "v", "r"), ALL._replace(members=False), False),
        ((int(Op.SETTINGS), 1), NOTHING, True),
        ((int(Op.SHORTEN_RECOVERY_WAIT), 1, 0, "r"), ALL._replace(members=False), False),
    ],
)
def test_requests_without_a_single_name_have_their_own_rules(
    request_: Any, rights: Rights, *, fine: bool
) -> None:
    """Lists by owner need all names; a client's own session, the members and their changes have rules of their own."""
    assert (denied(from_fields(request_), rights, {MINE}) == "") is fine


def test_rules_cover_every_operation() -> None:
    """A new one is refused by the rules, or stands in FREE."""
    refused = {op for op in FIELDS if denied(from_fields(USUAL[op]), NOTHING, ())}

    assert refused | FREE == set(FIELDS)
    assert not refused & FREE
    assert [op for op in FIELDS if denied(from_fields(USUAL[op]), ALL, ())] == []


@pytest.mark.parametrize("named", [True, False])
def test_an_operation_that_the_rules_do_not_list_is_denied(*, named: bool) -> None:
    """Also to a client with every right."""
    unknown = Request(1)
    leaders_own = [
        kind(*[0] * len(kind.__struct_fields__))
        for op, kind in TYPES.items()
        if op not in GATEWAY_FIELDS and not issubclass(kind, KeyRequest)
    ]

    for request in (unknown, *leaders_own):
        assert denied(request, ALL, (), named=named) == "no access rule covers this operation"


# the file


def written(folder: Path, text: str = FILE) -> Path:
    """Write an access file with the hashes of KEYS."""
    file = folder / "access.toml"
    hashes = {name: digest_of(key) for name, key in KEYS.items()}
    file.write_text(text.format(**hashes, old=digest_of("an old key")))
    return file


def test_access_file_maps_keys_to_principals_and_rights(tmp_path: Path) -> None:
    """Several keys have one owner while they are replaced."""
    access = read_access(str(written(tmp_path)))

    assert [access.owner_of(digest_of(key)) for key in (*KEYS.values(), "an old key")] == [
        "billing", "ops", None, "ops",
    ]  # fmt: skip
    assert access.rights("billing") == Rights(("billing/",), ("billing/",), (), members=False)
    assert access.rights("ops") == Rights((), ("",), ("",), members=True)
    assert access.rights("") == NOTHING


@pytest.mark.parametrize(
    ("clean", "typed"),
    [
        ("{billing}", digest_of(KEYS["billing"]).upper()),
        ("sha256:{billing}", " SHA256: {billing} "),
        ("{billing}", "{billing}  -"),
        ('who = ["billing"]', 'who = "billing"'),
        ('may = ["lock"]', 'may = "Lock"'),
        ('locks = ["billing/"]', 'locks = "billing/"'),
        ("\n", "\r\n"),
    ],
)
def test_a_file_is_read_as_people_write_it(tmp_path: Path, clean: str, typed: str) -> None:
    """Hashes as other tools print them, one value without a list, capitals in a right."""
    access = read_access(str(written(tmp_path, FILE.replace(clean, typed))))

    assert access.owner_of(digest_of(KEYS["billing"])) == "billing"
    assert access.rules == read_access(str(written(tmp_path))).rules


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (None, "No such file or directory"),
        ("", "it is empty"),
        ("keys = ", "Invalid value"),
        ("keys = 1", 'keys: expected a table: write [keys], and below it NAME = "sha256:…"'),
        ("[keys]\na = 'secret'", "keys.a: expected sha256: and 64 hex digits, as printed by `raftlock access key`"),
        (f"[keys]\na = 'sha256:{'0' * 64}'\nb = ['sha256:{'0' * 64}']", "keys.b: a has the same key"),
        ("[keys]\na = 'raftlock_secret'", "keys.a: this is the key itself"),
        (f"[keys]\na = 'sha256:{digest_of('')}'", "keys.a: this is the hash of an empty key"),
        (f"[keys]\na.b = 'sha256:{'0' * 64}'", "keys.a: a name with dots needs quotes"),
        (f"[keys]\na = 'sha256:{'a' * 64}'\nb = 'sha256:{'A' * 64}'", "keys.b: a has the same key"),
        (f"[[allow]]\nwho = []\nmay = []\na = 'sha256:{'0' * 64}'", "allow 1: the key of 'a' is misplaced: move its line below [keys]"),
        ("[kyes]", "the file: 'kyes' is not known; did you mean keys?"),
        ("[allow]", "allow: expected an array of tables: begin each with [[allow]]"),
        ("[[allow]]\nwho = ['a']", "allow 1: may is missing"),
        ("[[allow]]\nmay = ['lock']", "allow 1: who is missing"),
        ("[[allow]]\nwho = 1\nmay = []", "allow 1, who: expected a list of strings, such as [\"billing\"]"),
        ("[[allow]]\nwho = ['']\nmay = []", "allow 1, who: a name must be 1 to 256 bytes long"),
        ("[[allow]]\nwho = []\nmay = ['write']", "allow 1, may: 'write' is not one of lock, read, force, members"),
        ("[[allow]]\nwho = []\nmay = []\nlock = ['x']", "allow 1: 'lock' is not known; did you mean locks?"),
        ("[[allow]]\nwho = []\nmay = []\nlocks = ['x/*']", "allow 1, locks: 'x/*' contains a *: write a plain prefix, without wildcards"),
        ("[[allow]]\nwho = ['a', '*']\nmay = ['Gateway']", "allow 1, who: a gateway can act as any client: name each gateway instead of '*'"),
        ("[[allow]]\nwho = ['jwt:*']\nmay = ['gateway']", "name each gateway instead of 'jwt:*'"),
        ("[[allow]]\nwho = ['jwt:k8s:gate*']\nmay = ['gateway']", "name each gateway instead of 'jwt:k8s:gate*'"),
        ("[[allow]]\nwho = ['a']\nmay = ['gateway']\nlocks = ['a/']", "allow 1, may: a gateway can act as any client: allow it in a rule without `locks`"),
    ],
)  # fmt: skip
def test_access_file_errors_are_named(tmp_path: Path, text: str | None, problem: str) -> None:
    """Where it stands, and what is allowed; never a key."""
    file = tmp_path / "access.toml"
    if text is not None:
        file.write_text(text)

    with pytest.raises(ConfigError) as caught:
        read_access(str(file))

    assert problem in caught.value.problem
    assert str(file) in caught.value.problem
    assert "secret" not in caught.value.problem


def test_gateway_right_is_shown_and_implies_no_other(tmp_path: Path) -> None:
    """A single JWT principal can have it, such as a service account."""
    file = written(tmp_path, FILE + '[[allow]]\nwho = ["edge", "jwt:k8s:edge"]\nmay = ["gateway"]')
    access = read_access(str(file))

    assert access.rights("edge") == access.rights("jwt:k8s:edge") == NOTHING._replace(gateway=True)
    assert not any(access.rights(name).gateway for name in ("", "ops", "jwt:k8s:edge2"))
    shown = CliRunner().invoke(access_show, [str(file)]).output
    assert "\nedge\n  gateway (can act as any client)\n" in shown


def test_a_new_file_is_used_and_a_bad_one_is_not(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The rules before a bad file stay in force, and the log says why."""
    caplog.set_level(logging.INFO)
    now_s = [0.0]
    file = written(tmp_path)
    access = AccessFile(str(file), clock=lambda: now_s[0])
    seen = []
    good, bad = "[[allow]]\nwho = ['ops']\nmay = ['lock']", "[[allow]]\nwho = ['ops']"
    for text in (None, bad, good, None):
        if text is not None:
            file.unlink()
            file.write_text(text)
        now_s[0] += LOOK_EVERY_S
        seen.append((access.read_again(), access.access.rights("ops").lock))

    assert seen == [(False, ()), (False, ()), (True, ("",)), (False, ("",))]
    assert [vars(record)["event"] for record in caplog.records] == [
        "access_unreadable",
        "access_read_again",
    ]


def test_half_written_file_is_reloaded_once_complete(tmp_path: Path) -> None:
    """Also where it was written within the same tick of the file system's clock."""
    now_s = [0.0]
    file = written(tmp_path)
    access = AccessFile(str(file), clock=lambda: now_s[0])
    seen = []
    for text in ("[[allow]]\nwho = ['a']\nmay = ['lock']\n", "locks = ['x']"):
        with file.open("w" if not seen else "a") as half:
            half.write(text)
        os.utime(file, ns=(1, 1))
        now_s[0] += LOOK_EVERY_S
        seen.append((access.read_again(), access.access.rights("a").lock))

    assert seen == [(True, ("",)), (True, ("x",))]


def test_keys_are_long_and_never_the_same() -> None:
    """Nobody guesses one, and a hello can carry it."""
    made = {new_key() for _ in range(100)}

    assert len(made) == 100
    assert all(key.isascii() and len(key) >= 43 for key in made)


# a node


class Guarded:
    """Nodes that go by FILE, and clients with a key or none."""

    def __init__(self, folder: Path, count: int = 1) -> None:
        self.file = written(folder)
        self.nodes = Nodes(count)
        self.leader = self.nodes.lead()
        self.allow()

    def allow(self) -> None:
        """Let every node read the file."""
        access = read_access(str(self.file))
        for replica in self.nodes.replicas.values():
            replica.allow(access)

    def client(self, key: str | None, node: int = 0, *, gateway: bool = False) -> int:
        """Connect, and say hello with a key."""
        conn = self.nodes.connect(node or self.leader, greet=False, gateway=gateway)
        answer = self.nodes.ask(conn, (HELLO, 1, 1, 1, None, key, "test"))
        assert answer[1] == Status.OK, answer
        return conn


@pytest.fixture
def guarded(tmp_path: Path) -> Guarded:
    """One node with an access file."""
    return Guarded(tmp_path)


def acquire(i: int, session: int, name: str, slot: int = 0) -> tuple[Any, ...]:
    """Return an acquire."""
    return (ACQUIRE, i, session, slot, 1, name, "me", 60_000, 0, None)


@pytest.mark.parametrize("through", ["the leader", "a follower"])
def test_client_is_limited_to_the_rights_of_its_key(tmp_path: Path, through: str) -> None:
    """The node that it is connected to refuses, whoever leads; the principal of what it holds is the key's owner."""
    guarded = Guarded(tmp_path, count=3)
    nodes = guarded.nodes
    node = guarded.leader if through == "the leader" else nodes.follower()
    billing = guarded.client(KEYS["billing"], node)
    session = nodes.open(billing)
    ops = guarded.client(KEYS["ops"], node)
    mine = nodes.ask(billing, acquire(3, session, "billing/1"))
    found = [
        nodes.ask(billing, acquire(4, session, "orders/1", slot=1))[1:3],
        nodes.ask(billing, (GET, 5, "orders/1", False))[1:3],
        nodes.ask(billing, (FORCE, 6, "billing/1", mine[4], "why", True))[1:3],
        nodes.ask(ops, (int(Op.OPEN_SESSION), 2, b"n" * 16, 5_000))[1:3],
        nodes.ask(ops, (GET, 5, "billing/1", False))[1:3],
        nodes.ask(ops, (RELEASE, 7, "billing/1", mine[4]))[1:3],
        nodes.ask(ops, (FORCE, 6, "billing/1", mine[4], "why", True))[1:3],
    ]
    no, yes = (Status.FORBIDDEN, False), (Status.OK, True)

    assert mine[1] == Status.OK
    # Whose a lock is decides who releases it, not the file (R8).
    assert found == [no, no, no, no, yes, (Status.FORBIDDEN, True), yes]
    assert not nodes.table().lookup("orders/1")


def test_anonymous_client_is_asked_to_authenticate(guarded: Guarded) -> None:
    """He may look at the node, and gets UNAUTHENTICATED for what the file lets others do."""
    nodes, nobody = guarded.nodes, guarded.client(None)

    assert nodes.ask(nobody, (int(Op.NODE_STATUS), 2))[1] == Status.OK
    assert nodes.ask(nobody, (GET, 3, "billing/1", True))[1:] == (
        Status.UNAUTHENTICATED, False, "the access file does not allow this client to read this lock",
    )  # fmt: skip


def test_anonymous_client_owns_the_locks_that_a_rule_allows(guarded: Guarded) -> None:
    """All without a name are one to rule R8: nobody of them ends, keeps or looks for locks that the file is silent about."""
    nodes = guarded.nodes
    written(guarded.file.parent, "[[allow]]\nwho = ['*']\nmay = ['lock']")
    guarded.allow()
    holder, other = guarded.client(None), guarded.client(None)
    token = nodes.ask(holder, acquire(3, nodes.open(holder), "public/1"))[4]
    written(guarded.file.parent, "[[allow]]\nwho = ['*']\nmay = ['lock']\nlocks = ['open/']")
    guarded.allow()
    log = nodes.replicas[guarded.leader].raft.last_index
    found = [
        nodes.ask(other, request)[1:3]
        for request in (
            (RELEASE, 4, "public/1", token),
            (int(Op.CHANGE_TTL), 5, "public/1", token, 100, 1),
            renew(6, ("open/1", 1), ("public/1", 1)),
        )
    ]

    assert found == [(Status.UNAUTHENTICATED, False)] * 3
    assert nodes.replicas[guarded.leader].raft.last_index == log
    assert nodes.ask(other, (RELEASE, 7, "open/1", 1))[1] == Status.NOT_HELD


def test_non_text_key_is_not_echoed(guarded: Guarded) -> None:
    """A client that sends bytes is told so, and its key stands neither in the answer nor in the node's log."""
    nodes = guarded.nodes
    conn = nodes.connect(guarded.leader, greet=False)
    nodes.send(conn, (HELLO, 1, 1, 1, None, KEYS["billing"].encode(), "test"))
    nodes.run(2)
    said = f"{nodes.took(conn)} {nodes.notices}"

    assert "auth" in said
    assert KEYS["billing"] not in said


def test_an_unknown_key_ends_the_connection(guarded: Guarded) -> None:
    """It is a mistake, not somebody without a name. The node counts it."""
    nodes = guarded.nodes
    conn = nodes.connect(guarded.leader, greet=False)
    nodes.send(conn, (HELLO, 1, 1, 1, None, KEYS["gone"], "test"))
    nodes.run(2)
    answer, goodbye = nodes.took(conn)

    assert answer[:3] == (1, Status.UNAUTHENTICATED, False)
    assert (goodbye[:3], nodes.closed) == ((0, Event.GOODBYE, "hello"), [conn])
    assert [n.fields["reason"] for _, n in nodes.notices if n.event == "client_refused"] == [
        "access_key"
    ]


@pytest.mark.parametrize("allowed_first", [True, False])
def test_duplicate_request_id_cannot_bypass_authorization(
    guarded: Guarded, *, allowed_first: bool
) -> None:
    """Each request is judged by itself."""
    nodes, conn = guarded.nodes, guarded.client(KEYS["billing"])
    session = nodes.open(conn)
    two = [acquire(3, session, "billing/1"), acquire(3, session, "orders/1", slot=1)]
    nodes.send(conn, *(two if allowed_first else two[::-1]))
    nodes.run(5)

    assert [answer[:3] for answer in nodes.took(conn)] == [
        (3, Status.FORBIDDEN, False),
        (3, Status.OK, True),
    ]
    assert not nodes.table().lookup("orders/1")
    assert nodes.replicas[guarded.leader].clients.local[conn].in_flight == 0


def test_denied_request_does_not_affect_others_in_its_frame(guarded: Guarded) -> None:
    """One refusal takes nothing else out of a frame."""
    nodes, conn = guarded.nodes, guarded.client(KEYS["billing"])
    session = nodes.open(conn)
    nodes.send(
        conn,
        acquire(3, session, "billing/1"),
        (GET, 4, "orders/1", False),
        keep_alive(5, session),
        acquire(6, session, "orders/1", slot=1),
        (GET, 7, "billing/1", True),
    )
    nodes.run(5)

    assert {answer[0]: answer[1] for answer in nodes.took(conn)} == {
        3: Status.OK, 4: Status.FORBIDDEN, 5: Status.OK, 6: Status.FORBIDDEN, 7: Status.OK,
    }  # fmt: skip


def test_reloaded_rules_apply_to_open_connections(guarded: Guarded) -> None:
    """What is held can still be renewed and released; a key that is gone from the file ends its connections."""
    nodes, billing = guarded.nodes, guarded.client(KEYS["billing"])
    ops, nobody = guarded.client(KEYS["ops"]), guarded.client(None)
    session = nodes.open(billing)
    token = nodes.ask(billing, acquire(3, session, "billing/1"))[4]
    written(
        guarded.file.parent,
        "[keys]\nbilling = 'sha256:{billing}'\n[[allow]]\nwho = ['*']\nmay = ['read']",
    )
    guarded.allow()
    nodes.run(2)
    goodbyes = [message[1:3] for message in nodes.took(ops)]

    assert (nodes.closed, goodbyes) == ([ops], [(Event.GOODBYE, "refused")])
    assert nodes.ask(nobody, (GET, 2, "any", False))[1] == Status.OK
    assert nodes.ask(billing, acquire(4, session, "billing/2", slot=1))[1] == Status.FORBIDDEN
    assert nodes.ask(billing, renew(5, ("billing/1", token)))[3][0][0] == Status.OK
    assert nodes.ask(billing, (RELEASE, 6, "billing/1", token))[1] == Status.OK


def test_connections_with_revoked_keys_are_closed_in_batches(
    guarded: Guarded, monkeypatch: pytest.MonkeyPatch
) -> None:
    """To close ten thousand at once would take a leader longer than it is waited for. Who is left may do nothing."""
    monkeypatch.setattr(replica_module, "CLOSED_AT_ONCE", 2)
    nodes, replica = guarded.nodes, guarded.nodes.replicas[guarded.leader]
    conns = [guarded.client(KEYS["billing"]) for _ in range(5)]
    written(guarded.file.parent, "[keys]\nops = 'sha256:{ops}'")
    access = read_access(str(guarded.file))
    left = [replica.allow(access)]
    answer = nodes.ask(conns[-1], (GET, 2, "billing/1", False))[1]
    left += [replica.allow(access), replica.allow(access)]
    nodes.run(2)

    assert (left, answer) == ([True, True, False], Status.FORBIDDEN)
    assert nodes.closed == conns


def test_refusals_are_in_the_audit(guarded: Guarded) -> None:
    """Who was refused what, by few reasons: counted, not one by one."""
    nodes, conn = guarded.nodes, guarded.client(KEYS["billing"])
    for i in range(5):
        nodes.ask(conn, (GET, 3 + i, f"orders/{i}", False))
    nodes.run(limits.REFUSALS_EVERY_MS + 100)
    reports = [c for data in nodes.logged() for c in commands_of(data) if c[0] == Op.REFUSALS]
    found = [count for *_, counts in reports for count in counts]

    assert found == [
        (Status.FORBIDDEN, "the access file does not allow this client to read this lock", "billing", f"c{conn}", 5)
    ]  # fmt: skip
