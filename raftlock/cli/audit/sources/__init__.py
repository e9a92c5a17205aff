"""The sources that audit commands read: nodes, data directories and object stores."""
