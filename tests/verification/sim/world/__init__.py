"""Simulated time, network, nodes and clients."""
