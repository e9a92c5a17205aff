"""Blocks in generators. Such a block pauses at each `yield`, and any thread or task may resume it."""

import functools
import inspect
import sys
from collections.abc import Callable
from types import CodeType, FrameType

_GENERATOR = inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR
_TOOL_IDS = (4, 3, 5, 2, 1, 0)
"""Those of `sys.monitoring`, beginning with the ones that no kind of tool has reserved."""

type Generators = tuple[FrameType, ...]
"""The frames of nested generators, innermost first."""
type Listener = Callable[[bool], None]
"""Is called with True when a generator resumes, and with False when it pauses."""

_listeners: dict[FrameType, tuple[Listener, ...]] = {}


def running_generators() -> Generators:
    """Return the generators that the caller runs in.

    One that implements a context manager is left out: its `yield` stands for the body of a `with`
    statement, which runs in the thread or task that entered it.
    """
    found: Generators = ()
    frame = sys._getframe(1)
    while (outer := frame.f_back) is not None:
        if (
            frame.f_code.co_flags & _GENERATOR
            and frame.f_code.co_name != "__await__"
            and outer.f_code.co_name not in ("__enter__", "__aenter__")
        ):
            found += (frame,)
        frame = outer
    return found


def is_at_yield(frame: FrameType) -> bool:
    """Return whether a generator is waiting to be resumed, rather than running or awaiting."""
    generator = frame.f_generator
    if inspect.isasyncgen(generator):
        return not generator.ag_running
    return inspect.isgenerator(generator) and not generator.gi_running


def listen(frame: FrameType, listener: Listener) -> None:
    """Call `listener` in the task that resumes or pauses a generator. What it raises is raised there.

    asyncio cannot say which task is running a generator, and a paused one has no task to cancel.
    """
    events = sys.monitoring.events
    sys.monitoring.set_local_events(_tool_id(), frame.f_code, events.PY_RESUME | events.PY_YIELD)
    _listeners[frame] = (listener, *_listeners.get(frame, ()))


def stop_listening(frame: FrameType, listener: Listener) -> None:
    """Undo `listen`."""
    if others := tuple(each for each in _listeners.pop(frame) if each != listener):
        _listeners[frame] = others


@functools.cache
def _tool_id() -> int:
    monitoring = sys.monitoring
    tool_id = next((i for i in _TOOL_IDS if monitoring.get_tool(i) is None), _TOOL_IDS[0])
    monitoring.use_tool_id(tool_id, "raftlock")
    monitoring.register_callback(tool_id, monitoring.events.PY_RESUME, _resumed)
    monitoring.register_callback(tool_id, monitoring.events.PY_YIELD, _paused)
    return tool_id


def _resumed(_code: CodeType, _offset: int) -> None:
    for listener in _listeners.get(sys._getframe(1), ()):
        listener(True)


def _paused(_code: CodeType, _offset: int, _value: object) -> None:
    for listener in _listeners.get(sys._getframe(1), ()):
        listener(False)
