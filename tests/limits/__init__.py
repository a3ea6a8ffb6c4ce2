"""Nodes at their limits: floods, slow clients, bad input, full memory, and the instructions that a request costs."""
