"""Names of peers to addresses, without ever holding up the loop, other lookups, or the end of the process.

It owns the lookups of one name. It must not know what is called at the addresses.
"""

import asyncio
import contextlib
import ipaddress
import socket
from collections.abc import Callable

from raftlock.transport.threads import start_thread, unpatched

THREAD_NAME = "raftlock-resolver"
WAIT_S = 0.5
"""After so long the last known addresses are tried, while the lookup goes on."""
FIRST_WAIT_S = 1.8
"""While none are known there is nothing to try. Within the 2 s of who asks once, so that he is told what did not answer."""


def system_lookup(host: str) -> list[str]:
    """Ask the system. It may take many seconds. Raise OSError if there is no such name."""
    found = unpatched("socket", "getaddrinfo")(host, None, type=socket.SOCK_STREAM)
    return list(dict.fromkeys(str(address[0]) for *_, address in found))


class Resolver:
    """Resolves one name anew each time: a container may come back with another address.

    The loop's own lookups share four threads and cannot be taken back. When the name server does not answer, each
    reconnect adds one, they queue for minutes, and links to members that are well wait behind them. Here a name has
    one lookup under way, in a daemon thread.
    """

    def __init__(self, lookup: Callable[[str], list[str]] = system_lookup) -> None:
        self._lookup = lookup
        self._pending: asyncio.Future[list[str]] | None = None
        self._known: list[str] = []
        self._seen = ""
        self._seen_first = False

    @property
    def known(self) -> list[str]:
        """Return the addresses of the last lookup that succeeded."""
        return self._known

    def seen(self, address: str) -> None:
        """Learn from where whoever bears the name has called: it is tried while the name cannot be resolved."""
        self._seen = address

    async def addresses(self, host: str) -> list[str]:
        """Return the addresses of `host`; the last known ones if it cannot be resolved now. Raise OSError if none are."""
        with contextlib.suppress(ValueError):
            return [str(ipaddress.ip_address(host.strip("[]")))]
        if self._pending is None or self._pending.done():
            self._pending = self._begin(host)
        known = self._known or self._seen
        try:
            async with asyncio.timeout(WAIT_S if known else FIRST_WAIT_S):
                await asyncio.shield(self._pending)
        except (OSError, TimeoutError) as error:
            fallback = self._fallback()
            if not fallback:
                why = error.strerror or str(error) or "no answer"
                raise OSError(f"{host} cannot be resolved: {why}") from error
            return fallback
        return self._known

    def _fallback(self) -> list[str]:
        """Return what may be the address. One at which nobody is takes up a whole attempt: they take turns to be first."""
        self._seen_first = not self._seen_first
        seen = [self._seen] if self._seen else []
        both = [*seen, *self._known] if self._seen_first else [*self._known, *seen]
        return list(dict.fromkeys(both))

    def _begin(self, host: str) -> asyncio.Future[list[str]]:
        loop = asyncio.get_running_loop()
        future: asyncio.Future[list[str]] = loop.create_future()
        # One that nobody waits for any more is no news.
        future.add_done_callback(lambda done: done.cancelled() or done.exception())

        def work() -> None:
            result: list[str] | OSError
            try:
                result = self._lookup(host)
            except OSError as error:
                # This frame is in the traceback, and would hold it in a cycle.
                result = error.with_traceback(None)
            except UnicodeError as error:
                # No name can be written so: an empty part between two dots, or one of more than 63 bytes.
                result = OSError(str(error))
            # The loop may have ended meanwhile.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(self._settle, future, result)

        try:
            start_thread(work, THREAD_NAME)
        except RuntimeError as error:
            # The system has no thread to give: for now that is a name server that does not answer, and no end of a link.
            future.set_exception(OSError(str(error)))
        return future

    def _settle(self, future: asyncio.Future[list[str]], result: list[str] | OSError) -> None:
        if future.done():
            return
        if isinstance(result, OSError):
            future.set_exception(result)
        else:
            # Also for those who have not waited for it: an answer that is always late would never be used.
            self._known = result
            future.set_result(result)
