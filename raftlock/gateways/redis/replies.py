"""The values with which a Redis command is answered."""

type Reply = int | bytes | Status | ReplyError | list[Reply] | None
"""None is nil, bytes is a bulk string, and a list is an array."""


class Status(str):
    """A simple string, such as OK."""

    __slots__ = ()


class ReplyError(Exception):
    """An error reply. Its text begins with the error's code, such as ERR."""


class Refusal(ReplyError):
    """An error that discards a whole script or transaction. A script cannot catch it."""


OK = Status("OK")
