"""The measurements behind the constants of `raftlock plan`."""
