"""A slow, simple reference model of the lock table and the key space.

It shares only the record sizes and the order of sessions in a list with `raftlock.locks`.
"""

from raftlock.testing.model.commands import Model
from raftlock.testing.model.records import Acquire, Answer, Request, Timer
from raftlock.testing.model.state import State

__all__ = ["Acquire", "Answer", "Model", "Request", "State", "Timer"]
