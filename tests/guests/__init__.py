"""Guests: the examples, their commands, failover, durability and upgrades."""
