"""What something costs, counted in instructions of Python: no machine makes them more or less."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from sys import monitoring
from types import CodeType


class Instructions:
    """Counts the instructions of Python that run in the thread that made it."""

    def __init__(self) -> None:
        self.count = 0
        self._thread = threading.get_ident()

    def note(self, code: CodeType, offset: int) -> None:
        """Take an event of the interpreter."""
        self.count += threading.get_ident() == self._thread


@contextmanager
def counted() -> Iterator[Instructions]:
    """Count what runs within."""
    found = Instructions()
    tool = next(number for number in (3, 4) if monitoring.get_tool(number) is None)
    monitoring.use_tool_id(tool, __name__)
    monitoring.register_callback(tool, monitoring.events.INSTRUCTION, found.note)
    monitoring.set_events(tool, monitoring.events.INSTRUCTION)
    try:
        yield found
    finally:
        monitoring.free_tool_id(tool)
