"""How the shards of a set find each other, and keep track of one another's addresses."""
