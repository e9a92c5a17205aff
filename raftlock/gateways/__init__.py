"""Other protocols in front of the cluster, and the client that they share."""
