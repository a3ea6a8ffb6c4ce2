"""ZooKeeper's protocol: stock clients and their suites, failovers, imports, and comparisons with Apache ZooKeeper."""
