"""Command-line options, printed tables and result files."""
