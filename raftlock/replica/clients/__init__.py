"""Client connections: their frames, their state, and what is sent to them."""
