"""The gateway as a client of its own node: connections, retries and watches."""
