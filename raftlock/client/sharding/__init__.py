"""What only the clients of a sharded service need. The others never import it."""
