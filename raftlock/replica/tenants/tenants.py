"""The principals that have sent something lately. All connections of one share a `Tenant`."""

from raftlock.replica.tenants.allowance import Allowance

IDLE_US = 1_000_000
"""A principal is forgotten after one to two times this long without a request. Its token buckets are
full again by then, so nothing is lost, and memory does not grow with the number of principals."""
SWEPT_AT_ONCE = 1_000
SWEEP_PAUSE_US = 5_000


class Tenant:
    """What one principal has in this node's queues, over all its connections."""

    __slots__ = ("allowance", "has_rivals", "is_recent", "logged", "pages", "requests", "size")

    def __init__(self) -> None:
        self.is_recent = False
        """Whether it has sent a frame since the last sweep. If not, it may have been forgotten."""
        self.has_rivals = False
        """Whether other principals are active. Otherwise only its connections compete."""
        self.size = 0
        """Bytes of its frames that have not been handled yet."""
        self.requests = 0
        """On the leader: its unanswered requests. Each lease of a renew counts as one."""
        self.logged = 0
        """On the leader: its commands that are not applied yet."""
        self.pages = 0
        """On the leader: the rows of its pages that await a ReadIndex round."""
        self.allowance: Allowance | None = None
        """None until a request is checked against its quota."""

    def counted(self, amount: int) -> int:
        """Return how much of the free part of a queue is closed to it, given its `amount` there.

        No tenant may hold more than is still free. One that floods thus gets half of the queue,
        however many connections it has, and n of them leave 1 / (n + 1) to the others.
        """
        return amount if self.has_rivals else 0


class Tenants:
    """The tenants of one node, by principal."""

    def __init__(self) -> None:
        self._active: dict[str, Tenant] = {}
        self._unswept: list[str] = []

    def __len__(self) -> int:
        return len(self._active)

    def of(self, principal: str) -> Tenant:
        """Return the tenant of a principal that has just sent a frame."""
        tenant = self._active.get(principal)
        if tenant is None:
            tenant = self._active[principal] = Tenant()
            tenant.has_rivals = len(self._active) > 1
            if len(self._active) == 2:
                next(iter(self._active.values())).has_rivals = True
        tenant.is_recent = True
        return tenant

    def sweep(self) -> int:
        """Forget some of the idle tenants. Return the time until the next call."""
        self._unswept = self._unswept or list(self._active)
        for _ in range(min(SWEPT_AT_ONCE, len(self._unswept))):
            principal = self._unswept.pop()
            tenant = self._active[principal]
            # What a link's sender has in progress shows only in its reservations.
            reserves = tenant.allowance and (tenant.allowance.locks or tenant.allowance.sessions)
            if not (tenant.is_recent or tenant.size or tenant.requests or reserves):
                del self._active[principal]
            tenant.is_recent = False
        if len(self._active) == 1:
            next(iter(self._active.values())).has_rivals = False
        return SWEEP_PAUSE_US if self._unswept else IDLE_US
