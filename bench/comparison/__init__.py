"""Side-by-side measurements: against other systems, another build, or an empty cluster."""
