"""A reference model of the lock table: plain lists and loops, slow, and sharing no logic with `raftlock.locks`."""

from raftlock.testing.model.commands import Model
from raftlock.testing.model.state import Answer, Request, State, Timer

__all__ = ["Answer", "Model", "Request", "State", "Timer"]
