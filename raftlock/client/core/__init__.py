"""The client's state machine: sessions, retries and leases. Pure: the simulator runs it too."""
