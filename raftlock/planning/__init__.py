"""The capacity model behind `raftlock plan` and `raftlock audit estimate`. Only `files` does I/O."""
