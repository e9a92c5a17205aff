"""What apply tells the watches: the transitions of each entry, and the entries that it skips."""

from raftlock.replica.watches.feeds import Feeds
from raftlock.replica.watches.history import History, Transitions


class Journal:
    """Passes transitions to the history, and to the feeds while there are any."""

    def __init__(self, applied_index: int) -> None:
        self.history = History(applied_index)
        self.feeds = Feeds()

    def applied(self, index: int, transitions: Transitions) -> None:
        """Record the transitions of an entry."""
        self.history.add(index, transitions)
        if self.feeds.is_watched:
            self.feeds.publish(index, transitions)

    def installed(self, index: int) -> None:
        """Continue after a snapshot, of whose entries nothing is known."""
        self.history = History(index)
        self.feeds.skipped_to((index + 1, 0))
