"""One module for each subcommand of `python -m bench`, with `add_options` and `run`."""
