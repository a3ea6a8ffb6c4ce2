"""The floods of test_floods.py. Each floods one service until it is refused:

    @flood("redis", "data", names="maxmemory")
    def data(cluster: Nodes, clean_up: ExitStack) -> str:
        clean_up.callback(delete_everything)    # runs while the bystanders still watch
        return the_refusal                      # must match the regular expression `names`
"""

from . import etcd, files, jobs, redis, reserve, zookeeper
from .flood import FLOODS

__all__ = ["FLOODS", "etcd", "files", "jobs", "redis", "reserve", "zookeeper"]
