"""What a connection has set up: its identity, its version of RESP and its transaction."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial

from raftlock.gateways.backend import Backend
from raftlock.gateways.callers import Caller
from raftlock.gateways.core import errors
from raftlock.gateways.net.guard import Guard
from raftlock.gateways.redis import commands, lua
from raftlock.gateways.redis.commands import ARGUMENTS_MAX, SYNTAX, check_arity, integer, shown
from raftlock.gateways.redis.executor import Executor
from raftlock.gateways.redis.replies import OK, Refusal, Reply, ReplyError, Status
from raftlock.gateways.redis.resp import COMMAND_SIZE_MAX, WORD_SIZE, Aborted, Response
from raftlock.gateways.redis.scripts import ScriptCache, ScriptQueue
from raftlock.gateways.redis.view import View, name_of, unsupported, version_of
from raftlock_wire.limits import CLAIMS_MAX

VERSION = b"8.4.0"
"""What clients are told. From this version on, some use SET IFEQ and DELEX instead of WATCH."""
INFO = (
    b"# Server\r\nredis_version:%b\r\nredis_mode:standalone\r\nserver_name:raftlock\r\n\r\n"
    b"# Persistence\r\nloading:0\r\n\r\n# Replication\r\nrole:master\r\n" % VERSION
)
NAME_SIZE_MAX = 200
_SCRIPTS = (b"EVAL", b"EVALSHA")
_CODES: dict[type[Exception], str] = {
    errors.InvalidCredentials: "WRONGPASS",
    errors.Unauthenticated: "NOAUTH",
    errors.Forbidden: "NOPERM",
    errors.QuotaExceeded: "QUOTA",
    errors.InvalidRequest: "UNSUPPORTED",
}


@dataclass(slots=True)
class _Transaction:
    queued: list[list[bytes]] = field(default_factory=list)
    size: int = 0
    words: int = 0
    has_script: bool = False
    has_failed: bool = False


class Session:
    """Answers the commands of one connection, one at a time."""

    def __init__(
        self, backend: Backend, guard: Guard, cache: ScriptCache, queue: ScriptQueue, number: int
    ) -> None:
        self._backend = backend
        self._guard = guard
        self._cache = cache
        self._queue = queue
        self._number = number
        self._credential: str | None = None
        self._name = b""
        self._transaction: _Transaction | None = None
        self._watched: dict[str, tuple[int, int] | None] = {}
        self.is_resp3 = self.has_quit = False

    @property
    def size(self) -> int:
        """Return about how many bytes are held for a transaction."""
        return 0 if (held := self._transaction) is None else held.size + WORD_SIZE * held.words

    async def answer(self, command: list[bytes]) -> Response:
        """Return the reply to a command, which may be an error."""
        name = command[0].upper()
        try:
            if self._transaction is not None and name not in _NEVER_QUEUED:
                return self._enqueue(self._transaction, command)
            if name not in HANDLERS:
                return await self._run([command])
            handler, least, most = HANDLERS[name]
            check_arity(command, least, most)
            return await handler(self, *command[1:])
        except ReplyError as error:
            return error
        except (errors.Refused, errors.NotServed) as error:
            if isinstance(error, errors.NotServed) and error.unknown:
                return ReplyError(f"UNKNOWN the command may have taken effect: {error.why}")
            return ReplyError(f"{_CODES.get(type(error), 'TRYAGAIN')} {error.why}")

    async def _executor(self) -> Executor:
        """The credential is checked for each command, so its expiry and revocation apply to open connections."""
        guard = self._guard
        caller = await self._backend.caller(guard.address, guard.certificate_name, self._credential)
        owner = f"redis:{self._name.decode() or guard.address}"
        return Executor(
            self._backend.router.of, caller, owner, lambda: not guard.transport.is_closing()
        )

    # Commands, scripts and transactions

    async def _run(
        self, queued: list[list[bytes]], watched: dict[str, tuple[int, int] | None] | None = None
    ) -> Response:
        """Run one command, or with `watched` a transaction."""
        executor, declared = await self._executor(), set(watched or ())
        steps = [self._step(command, executor.caller, declared) for command in queued]
        if watched is None:
            return await executor.run(steps[0], declared)

        async def transaction(view: View) -> Reply:
            if any(version_of(view.get(name)) != version for name, version in watched.items()):
                return None
            replies: list[Reply] = []
            for step in steps:
                before = dict(view.written)
                try:
                    replies.append(await step(view))
                except Refusal:
                    raise
                except ReplyError as error:
                    view.written = before
                    replies.append(error)
            return replies

        replies = await executor.run(transaction, declared)
        return Aborted() if replies is None else replies

    def _step(
        self, command: list[bytes], caller: Caller, declared: set[str]
    ) -> Callable[[View], Awaitable[Reply]]:
        async def plain(view: View) -> Reply:
            return commands.execute(view, command)

        async def script(view: View) -> Reply:
            check_arity(command, 2, ARGUMENTS_MAX)
            name, source, number, *words = command
            if not 0 <= (count := integer(number)) <= len(words):
                why = "negative" if count < 0 else "greater than number of args"
                raise ReplyError(f"ERR Number of keys can't be {why}")
            if name.upper() == b"EVALSHA":
                if (cached := self._cache.get(caller.principal, source)) is None:
                    raise ReplyError("NOSCRIPT No matching script. Please use EVAL.")
                source = cached
            keys, call = words[:count], partial(commands.execute, view)
            declared.update(map(name_of, keys[:CLAIMS_MAX]))
            if count == 1:
                # Most such scripts release or extend, and a run that is wasted costs more than a read.
                view.require(name_of(keys[0]))
            reply = await self._in_turn(caller, partial(lua.run, source, keys, words[count:], call))
            if name.upper() == b"EVAL":
                self._cache.add(caller.principal, source)
            return reply

        return script if command[0].upper() in _SCRIPTS else plain

    def _in_turn[T](self, caller: Caller, work: Callable[[], T]) -> Awaitable[T]:
        rights = None if caller.principal else self._backend.authenticator.rights(caller)
        if rights is not None and not (rights.lock or rights.read):
            raise Refusal("NOAUTH send an API key or a JWT as the password")
        return self._queue.run(caller.principal or caller.address.rpartition(":")[0], work)

    async def _script(self, action: bytes, *words: bytes) -> Reply:
        caller = (await self._executor()).caller
        match action.upper(), words:
            case b"LOAD", (source,):
                await self._in_turn(caller, partial(lua.check, source))
                return self._cache.add(caller.principal, source)
            case b"EXISTS", (_, *_):
                return [int(self._cache.get(caller.principal, one) is not None) for one in words]
            case b"FLUSH", _:
                self._cache.flush(caller.principal)
                return OK
        raise _unknown_subcommand(action)

    def _enqueue(self, transaction: _Transaction, command: list[bytes]) -> Reply:
        name, size = command[0].upper(), transaction.size + sum(map(len, command))
        has_failed, transaction.has_failed = transaction.has_failed, True
        if size > COMMAND_SIZE_MAX or transaction.words + len(command) > ARGUMENTS_MAX:
            raise unsupported("the transaction is too large; use one for each lock")
        if name in HANDLERS or (name in _SCRIPTS and transaction.has_script):
            raise unsupported("a transaction takes only commands on keys, and at most one script")
        if name in _SCRIPTS:
            check_arity(command, 2, ARGUMENTS_MAX)
            transaction.has_script = True
        else:
            commands.handler_of(command)
        transaction.queued.append(command)
        transaction.size, transaction.has_failed = size, has_failed
        transaction.words += len(command)
        return Status("QUEUED")

    async def _multi(self) -> Reply:
        if self._transaction is not None:
            raise ReplyError("ERR MULTI calls can not be nested")
        self._transaction = _Transaction()
        return OK

    async def _exec(self) -> Response:
        transaction, watched = self._transaction, self._watched
        if transaction is None:
            raise ReplyError("ERR EXEC without MULTI")
        await self._discard()
        if transaction.has_failed:
            raise ReplyError("EXECABORT Transaction discarded because of previous errors.")
        return await self._run(transaction.queued, watched)

    async def _discard(self) -> Reply:
        if self._transaction is None:
            raise ReplyError("ERR DISCARD without MULTI")
        self._transaction = None
        return await self._unwatch()

    async def _watch(self, *keys: bytes) -> Reply:
        if self._transaction is not None:
            raise ReplyError("ERR WATCH inside MULTI is not allowed")
        names = set(map(name_of, keys)) - self._watched.keys()
        if len(names) + len(self._watched) > CLAIMS_MAX:
            raise unsupported(f"watch at most {CLAIMS_MAX} keys")
        # If the read fails, a client that has already sent its transaction must not commit it unguarded.
        self._watched |= dict.fromkeys(names, (-1, -1))
        if names:
            found = await (await self._executor()).read(names)
            self._watched |= {name: version_of(key) for name, key in found.items()}
        return OK

    async def _unwatch(self) -> Reply:
        self._watched = {}
        return OK

    # Connecting

    async def _auth(self, *words: bytes) -> Reply:
        """The password says who the caller is, so a user name is ignored."""
        guard, credential = self._guard, words[-1].strip().decode(errors="replace")
        await self._backend.caller(guard.address, guard.certificate_name, credential)
        self._credential = credential if self._backend.authenticator.has_rules else None
        return OK

    async def _hello(self, version: bytes | None = None, *options: bytes) -> Response:
        if version not in (None, b"2", b"3"):
            raise ReplyError("NOPROTO unsupported protocol version")
        rest = list(options)
        while rest:
            match rest[0].upper(), rest[1:]:
                case b"AUTH", [_, password, *rest]:
                    await self._auth(password)
                case b"SETNAME", [name, *rest]:
                    await self._client(b"SETNAME", name)
                case _:
                    raise ReplyError(SYNTAX)
        if version is not None:
            self.is_resp3 = version == b"3"
        return {
            b"server": b"redis",
            b"version": VERSION,
            b"proto": 3 if self.is_resp3 else 2,
            b"id": self._number,
            b"mode": b"standalone",
            b"role": b"master",
            b"modules": [],
        }

    async def _client(self, action: bytes, *words: bytes) -> Reply:
        match action.upper(), words:
            case b"SETNAME", (name,):
                if len(name) > NAME_SIZE_MAX or not all(
                    ord("!") <= one <= ord("~") for one in name
                ):
                    why = f"at most {NAME_SIZE_MAX} ASCII characters, without spaces"
                    raise ReplyError(f"ERR a client's name has {why}")
                self._name = name
                return OK
            case b"GETNAME", ():
                return self._name or None
            case b"ID", ():
                return self._number
            case b"SETINFO", (_, _):
                return OK
        raise _unknown_subcommand(action)

    async def _info(self, *_sections: bytes) -> Reply:
        return INFO

    async def _quit(self) -> Reply:
        self.has_quit = True
        return OK


def _unknown_subcommand(action: bytes) -> ReplyError:
    return ReplyError(f"ERR unknown subcommand or wrong number of arguments for {shown(action)}")


HANDLERS: dict[bytes, tuple[Callable[..., Awaitable[Response]], int, int]] = {
    b"AUTH": (Session._auth, 1, 2),
    b"HELLO": (Session._hello, 0, 6),
    b"CLIENT": (Session._client, 1, ARGUMENTS_MAX),
    b"INFO": (Session._info, 0, ARGUMENTS_MAX),
    b"QUIT": (Session._quit, 0, 0),
    b"SCRIPT": (Session._script, 1, ARGUMENTS_MAX),
    b"MULTI": (Session._multi, 0, 0),
    b"EXEC": (Session._exec, 0, 0),
    b"DISCARD": (Session._discard, 0, 0),
    b"WATCH": (Session._watch, 1, ARGUMENTS_MAX),
    b"UNWATCH": (Session._unwatch, 0, 0),
}
"""The commands that concern the connection: the method, and the least and the most arguments."""
KNOWN = frozenset((*HANDLERS, *_SCRIPTS, *commands.COMMANDS))
_NEVER_QUEUED = (b"MULTI", b"EXEC", b"DISCARD", b"WATCH", b"QUIT")
