"""Connections to nodes by name: each name resolved anew, each of its addresses tried."""

import asyncio
import ssl
from collections.abc import Callable

from raftlock.transport.resolver import Resolver


class Dialer:
    """Connects to host:port. It keeps a Resolver for each host that it was asked for; they are few and come from us."""

    def __init__(self) -> None:
        self._resolvers: dict[str, Resolver] = {}
        self._tried: dict[str, str] = {}
        """For each host the address at which the last attempt ended."""

    def seen(self, endpoint: str, address: str) -> None:
        """Learn from which address who listens at `endpoint` has called."""
        self._resolver(endpoint.rpartition(":")[0]).seen(address)

    def _resolver(self, host: str) -> Resolver:
        return self._resolvers.setdefault(host, Resolver())

    async def connect(
        self,
        factory: Callable[[], asyncio.BaseProtocol],
        endpoint: str,
        tls: ssl.SSLContext | None = None,
    ) -> asyncio.BaseTransport:
        """Connect to the first address that takes it. Raise the last one's OSError if none does.

        With `tls` who is called shows a certificate for the host that `endpoint` names, whatever its address is.

        One that is silent takes all the time that the caller has: the next attempt begins behind it.
        """
        host, _, port = endpoint.rpartition(":")
        addresses = await self._resolver(host).addresses(host)
        tried = self._tried.pop(host, None)
        behind = addresses.index(tried) + 1 if tried in addresses else 0
        loop = asyncio.get_running_loop()
        name = host.strip("[]") if tls is not None else None
        in_order = (*addresses[behind:], *addresses[:behind])
        for address in in_order:
            self._tried[host] = address
            try:
                transport, _ = await loop.create_connection(
                    factory, address, int(port), ssl=tls, server_hostname=name
                )
            except OSError:
                # Not kept to be raised later: this frame would be in its traceback, and hold it in a cycle.
                if address == in_order[-1]:
                    raise
                continue
            self._tried.pop(host, None)
            return transport
        raise OSError(f"{host} has no address")
