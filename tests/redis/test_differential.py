"""Generated commands go to a real Redis and to raftlock, which must answer alike or refuse."""

import re
import socket
from collections import Counter
from contextlib import ExitStack, closing

import pytest

from tests.etcd.clusters import PATIENCE_S
from tests.redis.sequences import RELEASE, TTL_STEP_S, Generator
from tests.redis.servers import HOST, raftlock, real_redis

pytestmark = [pytest.mark.e2e, pytest.mark.xdist_group("redis_differential")]

SEQUENCES, STEPS = 15, 40
REFUSED = b"-UNSUPPORTED "
NILS = (b"$-1", b"*-1", b"_")


class Connection:
    """A client that keeps each reply's RESP type, which the libraries drop."""

    def __init__(self, port, protocol=2):
        self._socket = socket.create_connection((HOST, port), timeout=PATIENCE_S)
        self._file = self._socket.makefile("rb")
        self.call("HELLO", protocol)

    def close(self):
        self._file.close()
        self._socket.close()

    def call(self, *command):
        words = [str(word).encode(errors="surrogateescape") for word in command]
        bulks = b"".join(b"$%d\r\n%b\r\n" % (len(word), word) for word in words)
        self._socket.sendall(b"*%d\r\n%b" % (len(words), bulks))
        return self._reply()

    def _reply(self):
        line = self._file.readline().removesuffix(b"\r\n")
        assert line, "the server closed the connection"
        kind, rest = line[:1], line[1:]
        if line in NILS or kind not in b":$=*%":
            return line
        if kind == b":":
            return rounded(int(rest))
        if kind in b"$=":
            return kind + self._file.read(int(rest) + 2)[:-2]
        return [self._reply() for _ in range(int(rest) * (2 if kind == b"%" else 1))]

    def state(self, keys):
        """Return the value and the TTL of each key that exists."""
        values = zip(keys, self.call("MGET", *keys), strict=True)
        return {key: (value, self.call("TTL", key)) for key, value in values if value not in NILS}


def rounded(number):
    """Round a remaining TTL, in seconds or milliseconds. All other numbers are small."""
    step = TTL_STEP_S * (1000 if number > 500 * TTL_STEP_S else 1)
    return number if number < TTL_STEP_S / 2 else round(number / step) * step


def comparable(reply):
    """Reduce the errors that quote a script's position or the client's words to their prefix."""
    if isinstance(reply, list):
        return [comparable(element) for element in reply]
    is_error = isinstance(reply, bytes) and reply.startswith(b"-")
    if is_error and (re.search(rb"script|unknown command|Unsupported option", reply)):
        return reply.split()[0]
    return reply


def reason_to_refuse(commands, before, after, named, grants):
    """Judge by its effect on Redis why a step is no lock operation. None if it is one.

    `grants` has, for each held key, all keys that were acquired together with it.
    """
    changed = {key for key in before | after if before.get(key) != after.get(key)}
    written = [after[key] for key in changed if key in after]
    if any(ttl == -1 for _, ttl in written):
        return "no expiry"
    if any(ttl > 86_400 for _, ttl in written):
        return "more than 24 hours"
    if any(before[key][0] != after[key][0] for key in before.keys() & after.keys()):
        return "changes a held value"
    if before.keys() - after and re.search("(?i)'p?ttl'|'gt'|'lt'", str(commands)):
        return "deletes after reading a TTL"
    if changed and named != changed:
        return "depends on other keys"
    if len({(key in before, after.get(key)) for key in changed}) > 1:
        return "treats keys differently"
    if any(grants[key] != changed for key in changed & before.keys()):
        return "is not one whole grant"
    return None


class Comparison:
    """Two connections to each server, and what one sequence has done on them."""

    def __init__(self, theirs, ours, keys):
        self.theirs, self.ours, self.keys = theirs, ours, keys
        self.state, self.grants = {}, {}
        self.watched = [{}, {}]
        """For each connection, its watched keys as they were at WATCH."""
        self.transcript = []

    def step(self, connection, commands):
        """Run a step on both servers, compare them, and return the kind of outcome."""
        expected = [self.theirs[connection].call(*command) for command in commands]
        found = [self.ours[connection].call(*command) for command in commands]
        watched = self.watched[connection]
        if commands[-1] == ("EXEC",) and expected[-1] in NILS and found[-1] not in NILS:
            # raftlock's WATCH misses writes that leave no trace, such as a lock that came and went.
            assert watched == {key: self.state.get(key) for key in watched}, self.report()
            expected = [self.theirs[connection].call(*command) for command in commands]
        self.transcript.append(f"{connection}: {commands} -> {found}, Redis: {expected}")
        before, after = self.state, self.theirs[0].state(self.keys)
        named = {word for command in commands for word in command if word in self.keys}
        if commands[0][0] == "WATCH":
            self.watched[connection] = {key: before.get(key) for key in named} | watched
        elif commands[0][0] == "MULTI" or (commands[0][0].upper(), found) == ("UNWATCH", [b"+OK"]):
            named |= watched.keys()
            self.watched[connection] = {}

        state = self.ours[0].state(self.keys)
        is_refused = isinstance(found[-1], bytes) and found[-1].startswith(REFUSED)
        if not is_refused:
            assert comparable(found) == comparable(expected), self.report()
        # Redis keeps the writes of a script that fails, and raftlock discards them.
        if is_refused or (state != after and "@user_script" in str(expected)):
            reason = reason_to_refuse(commands, before, after, named, self.grants)
            assert (state, bool(reason)) == (before, True), self.report()
            self._undo_on_redis()
            return f"refused: {reason}"

        assert state == after, self.report()
        acquired = after.keys() - before.keys()
        self.grants |= dict.fromkeys(acquired, acquired)
        self.state = after
        if commands[-1] == ("EXEC",) and found[-1] in NILS:
            return "aborted by WATCH"
        if acquired:
            return "acquired several" if len(acquired) > 1 else "acquired"
        return "released" if before.keys() - after else "extended" if before != after else "read"

    def _undo_on_redis(self):
        self.theirs[0].call("DEL", *self.keys)
        for key, (value, ttl) in self.state.items():
            self.theirs[0].call("SET", key, value[1:].decode(errors="surrogateescape"), "EX", ttl)
        # Redis would abort the transactions that watch these keys.
        for connection in (*self.theirs, *self.ours):
            connection.call("UNWATCH")
        self.watched = [{}, {}]

    def report(self):
        return "\n".join(self.transcript)


@pytest.fixture(scope="module")
def ports(tmp_path_factory):
    with (
        real_redis(tmp_path_factory.mktemp("redis")) as (theirs, _),
        raftlock(tmp_path_factory.mktemp("raftlock")) as (ours, _),
    ):
        yield theirs, ours[1]


def compare(ports, protocol, seed):
    with ExitStack() as stack:
        theirs, ours = (
            [stack.enter_context(closing(Connection(port, protocol))) for _ in range(2)]
            for port in ports
        )
        # DELEX and SET IFEQ came with Redis 8.4.
        generator = Generator(seed, has_delex=theirs[0].call("DELEX", "absent") == 0)
        comparison = Comparison(theirs, ours, generator.keys)
        comparison.step(0, [("SCRIPT", "LOAD", RELEASE)])
        return Counter(comparison.step(*step) for step in generator.steps(STEPS))


@pytest.mark.parametrize("protocol", [2, 3])
def test_generated_commands_get_the_answers_of_redis(ports, protocol):
    seeds = range(protocol * 1000, protocol * 1000 + SEQUENCES)
    outcomes = sum((compare(ports, protocol, seed) for seed in seeds), Counter())

    refused = sum(count for kind, count in outcomes.items() if kind.startswith("refused"))
    assert 0 < refused < 0.15 * outcomes.total(), outcomes
    for kind in ("acquired", "acquired several", "extended", "released", "aborted by WATCH"):
        assert outcomes[kind] >= 5, outcomes
