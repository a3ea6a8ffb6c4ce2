"""etcd's API: stock clients and their suites, failovers, snapshots, Kubernetes, and comparisons with etcd."""
