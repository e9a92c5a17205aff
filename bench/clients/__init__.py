"""What many clients cost: the loads and measurements of `python -m bench clients`."""
