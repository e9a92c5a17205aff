"""What may stand behind an address instead of a node that serves."""

import contextlib
import socket
import threading
from collections.abc import Iterator

from raftlock_wire.codec import pack
from raftlock_wire.messages import Event

NO_CLUSTER = "this node has no cluster yet"


def refusal(why: str) -> bytes:
    """Return the frame with which a node turns a client away."""
    payload = pack([0, (0, int(Event.GOODBYE), "refused", why)])
    return len(payload).to_bytes(4, "big") + payload


@contextlib.contextmanager
def answering(answer: bytes | None) -> Iterator[str]:
    """Give the address of something that reads, sends `answer` and closes; with None it says nothing at all."""
    with socket.create_server(("127.0.0.1", 0)) as server:

        def serve() -> None:
            with contextlib.ExitStack() as kept, contextlib.suppress(OSError):
                while True:
                    client, _ = server.accept()
                    if answer is None:
                        kept.enter_context(client)
                        continue
                    with client, contextlib.suppress(OSError):
                        client.recv(1 << 16)
                        client.sendall(answer)
                        # What came meanwhile is read too: closing would reset the connection, and lose the answer.
                        client.shutdown(socket.SHUT_WR)
                        while client.recv(1 << 16):
                            pass

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield f"127.0.0.1:{server.getsockname()[1]}"
        # It ends a call of accept that is under way, which closing alone does not.
        server.shutdown(socket.SHUT_RDWR)
        thread.join()
