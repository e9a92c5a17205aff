"""The interfaces between a node and its clients' connections."""

from typing import Protocol


class ClientPort(Protocol):
    """A client as the node sees it: a socket, or a gateway's in-process connection."""

    tag: int
    """The connection ID, which the node assigns."""
    address: str
    principal: str
    """The name in the client's certificate, or "" if none was required. The node replaces it with that of a valid JWT."""
    wanted: bool
    """The last value passed to `want_input`."""

    def send(self, payload: bytes) -> None:
        """Deliver a frame to the client."""

    def close(self) -> None:
        """Close the connection after the frames already sent."""

    def want_input(self, wanted: bool) -> None:
        """Resume or pause reading requests."""


class LocalNode(Protocol):
    """The node as its clients see it."""

    def attach(self, port: ClientPort) -> str:
        """Admit a client. Return the reason for refusing it, or ""."""

    def client_frame(self, connection: ClientPort, payload: bytes) -> None:
        """Handle a client's frame."""

    def client_disconnected(self, connection: ClientPort) -> None:
        """Forget a client."""
