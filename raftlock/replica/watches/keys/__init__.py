"""Watches of the key space, which a node serves to gateways from the ring of events."""
