"""One cluster across three regions: the network and the clients of `python -m bench regions`."""
