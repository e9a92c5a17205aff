"""Benchmarks: `python -m bench --help`. docs/performance.md has the results."""
