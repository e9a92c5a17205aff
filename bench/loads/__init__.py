"""Load generators: what is sent to a cluster, and what is counted."""
