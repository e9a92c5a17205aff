"""One handler for each logged command: `(state, request, context) -> answer`."""
