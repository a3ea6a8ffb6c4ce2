"""The S3 port: stock clients, Ceph's suite, versions and locks, slow transfers, and faults."""
