"""One workload for each protocol: clients that keep working through faults, and then check all that they were told.

    with RedisLoad(cluster) as load:
        with faults.cut(cluster[1]):
            load.wait_for_progress()
"""

from .etcd import EtcdLoad
from .files import FilesLoad
from .jobs import JobsLoad
from .redis import RedisLoad
from .s3 import S3Load
from .workload import Client, Loads, Workload
from .zookeeper import ZooKeeperLoad

# The workloads of the services that store data.
STORES = (ZooKeeperLoad, EtcdLoad, RedisLoad, FilesLoad, S3Load)

__all__ = ["STORES", "Client", "EtcdLoad", "FilesLoad", "JobsLoad", "Loads", "RedisLoad", "S3Load", "Workload", "ZooKeeperLoad"]
