"""A slow, simple reference model of the lock table.

It shares only the record sizes with `raftlock.locks`.
"""

from raftlock.testing.model.commands import Model
from raftlock.testing.model.state import Answer, Request, State, Timer

__all__ = ["Answer", "Model", "Request", "State", "Timer"]
