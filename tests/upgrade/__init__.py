"""Upgrades from earlier builds: of stopped clusters, and node by node under load."""
