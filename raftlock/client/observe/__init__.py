"""Watches and elections, for both clients."""
