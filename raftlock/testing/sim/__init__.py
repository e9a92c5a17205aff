"""The deterministic simulator: `python -m raftlock.testing.sim`."""
