"""One node's logic, from frames and disk results in to effects out. Pure: the server and the simulator both run it."""
