"""The input from other members: it is queued as it arrives, and dispatched in the next turn."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from raftlock.raft import AppendEntries, AppendEntriesResult, Message, Raft
from raftlock.replica.apply.applier import Applier
from raftlock.replica.leader.leadership import Leadership
from raftlock.replica.peer_messages import Forwarded
from raftlock.replica.scheduler import Scheduler, Stage
from raftlock_wire.ids import NodeId

type Handler = Callable[[NodeId, Any, int], None]
"""Handles what follows a message's code, given its sender and the turn's monotonic time."""


class PeerInput:
    """Passes Raft's messages to Raft, and the others to the handler of their code."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        raft: Raft,
        applier: Applier,
        leadership: Leadership,
        handlers: Mapping[int, Handler],
        on_lost: Sequence[Callable[[NodeId], None]],
    ) -> None:
        """Each of `on_lost` is told of a closed link, before Raft."""
        self._raft = raft
        self._applier = applier
        self._leadership = leadership
        self.answered_us: dict[NodeId, int] = {}
        """When each member last answered this node as its serving leader."""
        self._handlers = handlers
        self._on_lost = on_lost
        self._queue: list[tuple[NodeId, Message | Forwarded | None]] = []
        self._has_new_link = False
        self._task = scheduler.task(self._run, Stage.PEERS)

    def add(self, peer: NodeId, message: Message | Forwarded | None) -> None:
        """Queue a message, or None for a closed link.

        That is queued too, so that earlier messages are not taken as proof that the peer is alive.
        """
        self._queue.append((peer, message))
        self._task.wake()

    def link_made(self) -> None:
        """Note a new link."""
        self._has_new_link = True
        self._task.wake()

    def _run(self, now_us: int) -> None:
        raft = self._raft
        if self._has_new_link:
            self._has_new_link = False
            raft.link_made(now_us)
        queue, self._queue = self._queue, []
        for peer, message in queue:
            if message is None:
                if peer == raft.leader_id:
                    self._applier.leader_lost(now_us)
                for forget in self._on_lost:
                    forget(peer)
                raft.link_lost(peer, now_us)
            elif isinstance(message, tuple):
                self._handlers[message[0]](peer, message[1], now_us)
            else:
                if isinstance(message, AppendEntries) and peer == raft.leader_id:
                    durable_index = raft.durable_index
                    self._applier.heard(message.leader_commit, now_us, durable_index=durable_index)
                is_answer = isinstance(message, AppendEntriesResult) and message.term == raft.term
                if is_answer and self._leadership.serving:
                    self.answered_us[peer] = now_us
                raft.step(peer, message, now_us)
