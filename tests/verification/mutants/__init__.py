"""Mutation testing: plants bugs in the production code, to show that the checks detect them."""
