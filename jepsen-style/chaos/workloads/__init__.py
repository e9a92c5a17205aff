"""What the clients of a run do. Each module has a workload and the check of what it recorded."""
