"""How grants are stored and indexed."""
