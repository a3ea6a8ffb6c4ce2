"""Clusters, their users and their faults, for the tests and the benchmarks."""

from . import faults, tools
from .cluster import Cluster
from .http import Etcd, Refused, Reply, Unknown, WebHdfs, b64, unb64
from .local import LocalCluster
from .manual import ManualCluster
from .node import Node
from .nodes import Nodes
from .paths import MIB, QUORATE, ROOT, TARGET, TLS
from .processes import run
from .user import User
from .verdict import background, expect_error, step
from .waiting import PATIENCE_S, eventually, wait_until

__all__ = [
    "MIB", "PATIENCE_S", "QUORATE", "ROOT", "TARGET", "TLS", "Cluster", "Etcd", "LocalCluster", "ManualCluster", "Node", "Nodes", "Refused", "Reply",
    "Unknown", "User", "WebHdfs", "b64", "background", "eventually", "expect_error", "faults", "run", "step", "tools", "unb64", "wait_until",
]
