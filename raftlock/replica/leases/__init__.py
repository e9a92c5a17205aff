"""The leader's deadlines for leases, sessions and waits, and the renewals that move them."""
