"""The members of the cluster: changes, versions, and leadership transfers."""
