"""Operators, faults and all services at once. docs/testing/soak.md explains it."""
