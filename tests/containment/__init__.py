"""A Raft group that stalls or panics leaves the other services alone."""
