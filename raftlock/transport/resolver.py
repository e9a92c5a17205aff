"""Name resolution that never blocks the event loop, other lookups or the exit of the process."""

import asyncio
import contextlib
import ipaddress
import socket
from collections.abc import Callable

from raftlock.transport.threads import start_thread, unpatched

THREAD_NAME = "raftlock-resolver"
WAIT_S = 0.5
"""After this long the last known addresses are used, while the lookup continues."""
FIRST_WAIT_S = 1.8
"""The wait when no address is known. It is below a one-off request's timeout of 2 s, so that the
error names the lookup as the cause.
"""


def system_lookup(host: str) -> list[str]:
    """Call getaddrinfo, which can block for many seconds. Raise OSError."""
    found = unpatched("socket", "getaddrinfo")(host, None, type=socket.SOCK_STREAM)
    return list(dict.fromkeys(str(address[0]) for *_, address in found))


class Resolver:
    """Resolves one name afresh each time, since a container can return with another address.

    The loop's own lookups share four threads and cannot be cancelled. With an unresponsive name
    server, each reconnect would add one, and healthy peers would queue behind them for minutes.
    Here each name has at most one lookup running, in its own daemon thread.
    """

    def __init__(self, lookup: Callable[[str], list[str]] = system_lookup) -> None:
        self._lookup = lookup
        self._pending: asyncio.Future[list[str]] | None = None
        self._known: list[str] = []
        self._seen = ""
        self._seen_first = False

    @property
    def known(self) -> list[str]:
        """The addresses from the last successful lookup."""
        return self._known

    def seen(self, address: str) -> None:
        """Record the address that this host connected from, as a fallback for failed lookups."""
        self._seen = address

    async def addresses(self, host: str) -> list[str]:
        """Return the host's addresses, or the last known if the lookup fails. Raise OSError."""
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
        """Return the candidates, alternating which is first: a dead one uses up an attempt."""
        self._seen_first = not self._seen_first
        seen = [self._seen] if self._seen else []
        both = [*seen, *self._known] if self._seen_first else [*self._known, *seen]
        return list(dict.fromkeys(both))

    def _begin(self, host: str) -> asyncio.Future[list[str]]:
        loop = asyncio.get_running_loop()
        future: asyncio.Future[list[str]] = loop.create_future()
        # Retrieve the exception, so that asyncio does not log it if nobody is waiting.
        future.add_done_callback(lambda done: done.cancelled() or done.exception())

        def work() -> None:
            result: list[str] | OSError
            try:
                result = self._lookup(host)
            except OSError as error:
                # The traceback would form a reference cycle with this frame.
                result = error.with_traceback(None)
            except UnicodeError as error:
                # IDNA encoding failed: the name has an empty label, or one of more than 63 bytes.
                result = OSError(str(error))
            # The loop may have closed in the meantime.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(self._settle, future, result)

        try:
            start_thread(work, THREAD_NAME)
        except RuntimeError as error:
            # No thread could be started. Treat it as a failed lookup, so that the link retries.
            future.set_exception(OSError(str(error)))
        return future

    def _settle(self, future: asyncio.Future[list[str]], result: list[str] | OSError) -> None:
        if future.done():
            return
        if isinstance(result, OSError):
            future.set_exception(result)
        else:
            # Keep it even if every waiter has timed out, or a slow name server would never be used.
            self._known = result
            future.set_result(result)
