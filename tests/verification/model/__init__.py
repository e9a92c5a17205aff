"""A slow, simple reference model of the lock table and the key space.

It shares only the record sizes, some bounds and the order of sessions in a list with `raftlock.locks`.
"""

from tests.verification.model.commands import Model
from tests.verification.model.records import Acquire, Answer, Request, Timer
from tests.verification.model.state import State

__all__ = ["Acquire", "Answer", "Model", "Request", "State", "Timer"]
