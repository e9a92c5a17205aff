"""Connecting by name: the name is resolved on every attempt, and each address is tried."""

import asyncio
import ssl
from collections.abc import Callable

from raftlock.transport.resolver import Resolver


class Dialer:
    """Connects to host:port. It keeps a Resolver per host, which is safe as hosts are few."""

    def __init__(self) -> None:
        self._resolvers: dict[str, Resolver] = {}
        self._tried: dict[str, str] = {}
        """The address last tried for each endpoint."""

    def seen(self, endpoint: str, address: str) -> None:
        """Record the address from which the node at `endpoint` connected to this one."""
        self._resolver(endpoint.rpartition(":")[0]).seen(address)

    async def addresses(self, endpoint: str) -> list[str]:
        """Resolve an endpoint's host. Raise OSError."""
        host = endpoint.rpartition(":")[0]
        return await self._resolver(host).addresses(host)

    def address_count(self, endpoint: str) -> int:
        """Return how many addresses the endpoint last resolved to, or 1 if it never has."""
        return max(1, len(self._resolver(endpoint.rpartition(":")[0]).known))

    def _resolver(self, host: str) -> Resolver:
        return self._resolvers.setdefault(host, Resolver())

    async def connect(
        self,
        factory: Callable[[], asyncio.BaseProtocol],
        endpoint: str,
        tls: ssl.SSLContext | None = None,
    ) -> asyncio.BaseTransport:
        """Connect to the first address that accepts, or raise the last one's OSError.

        With `tls`, the certificate is verified against the endpoint's host, not the address. Each
        call starts after the address last used, even if that one accepted: the kernel accepts
        connections for a frozen process, and only the caller sees that nothing answers.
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
                # Saving the error to raise later would form a cycle with this frame through its
                # traceback.
                if address == in_order[-1]:
                    raise
                continue
            return transport
        raise OSError(f"{host} has no address")
