"""What the ports of a worker share: the cluster, the callers' identities, and the process that supervises it."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from raftlock.gateways import callers
from raftlock.gateways.callers import Authenticator, Caller
from raftlock.gateways.cluster.router import Router
from raftlock.gateways.core.errors import InvalidCredentials, NotServed
from raftlock.gateways.order import Order, Supervision

CONNECT_S = 5.0
"""How long a request waits for a new worker's first link."""
NO_CLUSTER_S = 0.25
"""The same while the node has no cluster, as far as the worker has been told."""


@dataclass(frozen=True, slots=True)
class Backend:
    """Everything behind a worker's ports."""

    order: Order
    supervisor: Supervision
    router: Router
    authenticator: Authenticator
    warn: Callable[..., None]
    """Logs a rate-limited warning."""

    async def caller(self, address: str, certificate: str, credential: str | None) -> Caller:
        """Return who sends a request, once the cluster can be asked. Raise NotServed."""
        if not self.router.placed.is_set():
            await self._wait_for_link()
        if self.router.is_unformed:
            await self.router.refresh()
        authenticator = self.authenticator
        try:
            return authenticator.identify(
                address, certificate, credential
            ) or await authenticator.verify(address, certificate, credential)
        except callers.AuthenticationError as error:
            self.router.home.report_refusal(address, error)
            is_invalid = isinstance(error, callers.InvalidCredentials)
            kind = InvalidCredentials if is_invalid else NotServed
            raise kind(unknown=False, why=error.why) from None

    async def _wait_for_link(self) -> None:
        if self.order.is_separate:
            timeout_s, why = CONNECT_S, "this gateway has not reached its cluster: its log says why"
        elif self.supervisor.state.cluster_id:
            timeout_s, why = CONNECT_S, "this node does not respond"
        else:
            timeout_s, why = NO_CLUSTER_S, "this node has no cluster yet"
        try:
            async with asyncio.timeout(timeout_s):
                await self.router.placed.wait()
        except TimeoutError:
            raise NotServed(unknown=False, why=why) from None
