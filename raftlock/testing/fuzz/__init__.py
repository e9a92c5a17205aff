"""The fuzzer of all decoders: `python -m raftlock.testing.fuzz`."""
