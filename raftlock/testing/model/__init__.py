"""A reference model of the lock table: plain lists and loops, and slow. Of `raftlock.locks` it uses only the sizes of records."""

from raftlock.testing.model.commands import Model
from raftlock.testing.model.state import Answer, Request, State, Timer

__all__ = ["Answer", "Model", "Request", "State", "Timer"]
