"""How nodes with the same `peers` form a cluster, once one of them has a `new-cluster` file."""
