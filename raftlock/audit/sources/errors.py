"""Why a source cannot be read. Each message names the source and is meant for the user."""


class SourceError(Exception):
    """A source is damaged, unreadable or has no audit log."""


class MixedSources(SourceError):
    """Two sources belong to different clusters or sets, whose records must not be merged."""

    def __init__(self, one: object, other: object) -> None:
        super().__init__(f"{one} and {other} belong to different clusters")


class NodeError(SourceError):
    """A node did not answer, or refused."""

    def __init__(self, message: str, *, is_forbidden: bool = False) -> None:
        super().__init__(message)
        self.is_forbidden = is_forbidden
        """Whether it denied access."""
