"""The fuzzer of all decoders: `python -m tests.verification.fuzz`."""
