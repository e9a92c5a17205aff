"""The invariants that every simulated run must keep."""
