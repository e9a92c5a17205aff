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
        """For each endpoint the address at which the last attempt ended."""

    def seen(self, endpoint: str, address: str) -> None:
        """Learn from which address who listens at `endpoint` has called."""
        self._resolver(endpoint.rpartition(":")[0]).seen(address)

    async def addresses(self, endpoint: str) -> list[str]:
        """Resolve an endpoint's host. Raise OSError."""
        host = endpoint.rpartition(":")[0]
        return await self._resolver(host).addresses(host)

    def address_count(self, endpoint: str) -> int:
        """Return how many addresses the endpoint had when it was last resolved; 1 before that."""
        return max(1, len(self._resolver(endpoint.rpartition(":")[0]).known))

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

        Each call begins with the address after the last one used, even if that one accepted the connection: the kernel
        accepts connections for a frozen process, and only the caller sees that nobody answers.
        """
        host, _, port = endpoint.rpartition(":")
        addresses = await self.addresses(endpoint)
        tried = self._tried.get(endpoint)
        behind = addresses.index(tried) + 1 if tried in addresses else 0
        loop = asyncio.get_running_loop()
        name = host.strip("[]") if tls is not None else None
        in_order = (*addresses[behind:], *addresses[:behind])
        for address in in_order:
            self._tried[endpoint] = address
            try:
                transport, _ = await loop.create_connection(
                    factory, address, int(port), ssl=tls, server_hostname=name
                )
            except OSError:
                # Not kept to be raised later: this frame would be in its traceback, and hold it in a cycle.
                if address == in_order[-1]:
                    raise
                continue
            return transport
        raise OSError(f"{host} has no address")
