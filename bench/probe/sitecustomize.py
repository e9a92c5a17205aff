"""Counts the Python calls of all threads, in each process that has this folder on PYTHONPATH.

The process sends its counts to whoever connects to the Unix socket $BENCH_CALLS/PID.
"""

import json
import os
import socket
import sys
import threading
from collections import defaultdict
from types import CodeType

_calls: defaultdict[tuple[str, str], int] = defaultdict(int)


def _count(code: CodeType, _offset: int) -> None:
    _calls[code.co_filename, code.co_qualname] += 1


def _report(listener: socket.socket) -> None:
    while True:
        with listener.accept()[0] as reader:
            reader.sendall(json.dumps(list(_calls.copy().items())).encode())


if __name__ == "sitecustomize":
    _address = f"{os.environ['BENCH_CALLS']}/{os.getpid()}"
    _listener = socket.create_server(_address, family=socket.AF_UNIX)
    threading.Thread(target=_report, args=(_listener,), daemon=True).start()
    _tool, _event = sys.monitoring.PROFILER_ID, sys.monitoring.events.PY_START
    sys.monitoring.use_tool_id(_tool, "bench calls")
    sys.monitoring.register_callback(_tool, _event, _count)
    sys.monitoring.set_events(_tool, _event)
