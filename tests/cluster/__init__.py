"""The cluster as a whole: its members, settings and health, and faults of disks, clocks and the network."""
