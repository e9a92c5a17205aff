"""Pure functions that turn samples into figures."""
