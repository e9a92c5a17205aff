"""Commands that take, inspect and watch locks."""
