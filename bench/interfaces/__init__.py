"""`python -m bench interfaces`: what users do, timed through each interface."""
