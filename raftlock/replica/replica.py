"""The core of a node: Raft, the lock table and the components that connect them.

A replica has no socket, thread, file or clock. The caller passes input to its methods, then calls
`turn` with the current time and carries out the returned `Effects`. A *turn* is one such call: an
iteration of the server's event loop, or a step of the simulator.

Input wakes the task that handles it, and that task wakes others. `Stage` gives their order.
"""

from collections import deque
from typing import Any

from raftlock.replica import peer_messages
from raftlock.replica.access.authorization import Access
from raftlock.replica.clients.connections import NO_GATEWAY
from raftlock.replica.components import Components
from raftlock.replica.effects import Effects, PeerFrame
from raftlock.replica.jobs.audit import AuditJob
from raftlock.replica.jobs.disk import Job, NoteCommitJob, WriteJob
from raftlock_wire.codec import array_header, pack
from raftlock_wire.ids import NodeId
from raftlock_wire.requests import KeepAlive

CLOSED_AT_ONCE = 1_000
"""Connections closed per turn after an access file revokes their keys.

Closing thousands at once could stall the node for longer than an election timeout.
"""
PUT_OFF_SIZE = 16 << 10
"""Once this many bytes of frames are queued, they get a turn even if all are keep-alives."""
_KEEP_ALIVE_HEAD = array_header(1) + array_header(3) + pack(KeepAlive.code)
"""The first bytes of a frame that holds nothing but one keep-alive."""


class Replica(Components):
    """The deterministic state machine of one node."""

    # The turn

    def turn(self, now_us: int, wall_us: int) -> Effects:
        """Handle the buffered input and whatever is due, and return the effects.

        `now_us` is monotonic time, and must have been read after the last input arrived (L4).
        """
        self.clock.read(now_us, wall_us)
        if self.counters is not None:
            self.counters.now_us = now_us
        wake_us = self._scheduler.run(now_us)
        return self._effects.take(wake_us)

    # Input, buffered until the next turn

    def client_opened(
        self,
        conn_id: int,
        address: str,
        principal: str = "",
        *,
        gateway: bool = False,
        may_link: bool = False,
        proxied: bool = False,
    ) -> None:
        """Register a new client connection. Connection ids are never reused.

        That of a node's `gateway` is trusted to become a link, as is one that `may_link`.
        """
        self.clients.opened(
            conn_id, address, principal, gateway=gateway, may_link=may_link, proxied=proxied
        )

    def allow(self, access: Access) -> bool:
        """Apply a new access file, and close the connections whose key it no longer lists.

        Return True if more remain to be closed, in which case the caller must call again.
        """
        if access is not self.clients.access or not self._revoked:
            self._revoked = deque(self.clients.allow(access))
            self.quotas.configure(access.quotas)
            self.watches.rights_changed()
            self.key_watches.rights_changed()
        for _ in range(min(CLOSED_AT_ONCE, len(self._revoked))):
            origin = self._revoked.popleft()
            why, reason = (
                (NO_GATEWAY, "link")
                if origin.is_link
                else (access.why_refused(origin.key), "access_key")
            )
            self.close_client(origin.conn_id, "refused", why, reason)
        return bool(self._revoked)

    def close_client(self, conn_id: int, code: str, text: str, reason: str) -> None:
        """Say goodbye to a client, and drop its queued frames. `reason` is counted and logged."""
        if (origin := self.clients.local.get(conn_id)) is not None:
            self.admission.close(origin, code, text, reason)

    def client_closed(self, conn_id: int) -> None:
        """Handle the closing of a client connection."""
        self.admission.closed(conn_id)

    def client_frame(self, conn_id: int, payload: bytes) -> bool:
        """Queue a client's frame. Return False if the caller must pause reading the connection."""
        return self.admission.frame(conn_id, payload)

    def needs_turn(self, payload: bytes) -> bool:
        """Return whether a client frame that has just arrived needs a turn now.

        A keep-alive that would wait for the next heartbeat anyway does not. That cannot expire a
        lease early, because a turn handles its input before it checks deadlines (L3).
        """
        return not (
            payload.startswith(_KEEP_ALIVE_HEAD)
            and self.proposer.had_round_lately
            and self.admission.inbox.size < PUT_OFF_SIZE
        )

    def peer_frame(self, peer: NodeId, payload: bytes) -> bool:
        """Queue a peer's frame, and return whether it needs a turn now.

        Raise BadFrame if it is malformed; the caller then closes the link.
        """
        message = peer_messages.decode(payload)
        self._peers.add(peer, message)
        if isinstance(message, tuple):
            return True
        return not self.raft.is_redundant(peer, message) or peer in self._prompt_commits.untold

    def link_made(self, peer: NodeId, version_max: int) -> None:
        """Register a new peer link, and the newest state machine version that the peer supports."""
        self.versions.announced(peer, version_max)
        self._peers.link_made()
        self.confirmation.link_made(peer)
        if self.config.memory_size:
            self.log_writer.send(
                PeerFrame(peer, peer_messages.encode_memory(self.config.memory_size)), 0
            )

    def link_lost(self, peer: NodeId) -> None:
        """Handle the close or reset of a link to or from a peer.

        If the peer is the leader, this starts an election without waiting for the timeout.
        """
        self.versions.lost(peer)
        self._peers.add(peer, None)

    def job_done(self, job: Job, result: Any) -> bool:
        """Queue the result of a disk job, and return whether it needs a turn now.

        Jobs must complete in the order in which they were issued.
        """
        if isinstance(job, NoteCommitJob):
            self._commit_notes.written()
            return False
        self._completions.add(job, result)
        if not isinstance(job, WriteJob) or result.is_behind:
            return True
        # Under light load, nothing waits for a leader's write. The entry commits only when a
        # follower acknowledges it, and that message brings a turn anyway.
        return (
            self.raft.waits_for_own_disk
            or self.log_writer.is_waited_for
            or self.proposer.waits_for_log
        )

    def audit_job_done(self, job: AuditJob, result: Any) -> None:
        """Queue the result of an audit job.

        Jobs must complete in the order in which they were issued.
        """
        self._completions.add_audit(job, result)

    # Shutdown

    def stop(self) -> None:
        """Close all client connections, and flush the audit log and the commit index."""
        self.watches.stop()
        for origin in list(self.clients.local.values()):
            self.admission.close(origin, "stopping", "this node is being stopped")
        self.recorder.show()
        self._commit_notes.write()
        self._maintenance.wake()
