"""The Redis service: its chains, gateways, instances and shards, imports and exports, stock clients, and outside test suites."""
