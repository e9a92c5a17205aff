"""The deterministic simulator: `python -m tests.verification.sim`."""
