"""A model checker: tries every order of deliveries, timers, crashes and client steps on production code."""
