"""The simulators at length, with fresh seeds."""
