"""Commands that set up, run and recover nodes."""
