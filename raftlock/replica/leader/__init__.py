"""What only a leader does: batching, proposing, ReadIndex rounds and membership changes."""
