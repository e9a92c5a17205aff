"""This machine's latency floor for a replicated write: one fsync and two loopback round trips.

Run as a module, it is the echo server for the round trips.
"""

import os
import socket
import statistics
import subprocess
import sys
import tempfile
import timeit
from collections.abc import Callable

TIMES = 500
RECORD = b"r" * 128
"""About the size of one acquire in the log."""
START_TIMEOUT_S = 30.0


def measure(times: int = TIMES) -> dict[str, float]:
    """Return the median sync time, the median round trip and the resulting floor, in milliseconds."""
    sync_ms, trip_ms = _sync_ms(times), _round_trip_ms(times)
    return {"fdatasync_ms": sync_ms, "round_trip_ms": trip_ms, "floor_ms": sync_ms + 2 * trip_ms}


def _median_ms(step: Callable[[], None], times: int) -> float:
    return statistics.median(timeit.repeat(step, number=1, repeat=times)) * 1e3


def _sync_ms(times: int) -> float:
    with tempfile.TemporaryFile(buffering=0) as file:
        # Preallocated like a WAL segment, so that a sync writes no metadata.
        file.write(bytes(len(RECORD) * times))
        os.fsync(file)
        file.seek(0)

        def append() -> None:
            file.write(RECORD)
            os.fdatasync(file)

        return _median_ms(append, times)


def _round_trip_ms(times: int) -> float:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(START_TIMEOUT_S)
        command = [sys.executable, "-m", __name__, str(listener.getsockname()[1])]
        with subprocess.Popen(command), listener.accept()[0] as link:

            def ask() -> None:
                link.sendall(RECORD)
                if link.recv(len(RECORD), socket.MSG_WAITALL) != RECORD:
                    raise ConnectionResetError("the echo process has exited")

            return _median_ms(ask, times)


def _echo(port: int) -> None:
    with socket.create_connection(("127.0.0.1", port)) as link:
        while record := link.recv(len(RECORD), socket.MSG_WAITALL):
            link.sendall(record)


if __name__ == "__main__":
    _echo(int(sys.argv[1]))
