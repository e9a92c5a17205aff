"""How nodes with the same `peers` form a cluster by themselves."""
