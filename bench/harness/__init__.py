"""Starting, observing and breaking the processes under test."""
