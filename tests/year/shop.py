"""The user `shop`, who writes with every protocol while the operator works."""

import contextlib
import itertools
import time
from collections.abc import Iterator
from unittest import mock

from botocore.exceptions import ClientError
from kazoo.exceptions import KazooException

from tests.harness import PATIENCE_S, Node, Refused, User, tools, wait_until
from tests.harness.network import Host
from tests.manual.hosts import RECOVERY_S, PackagedCluster
from tests.workloads import EtcdLoad, FilesLoad, RedisLoad, S3Load, Workload, ZooKeeperLoad

NEEDS = (tools.REAL_ROOT, tools.ETCDCTL, tools.Program("curl", "curl"), tools.Program("openssl", "openssl"))
GRANTS = "--grant zookeeper:/shop --grant etcd:/shop/ --grant 'redis:shop:*' --grant s3:shop --grant files:/shop-files"
# With a certificate instead of the token, curl is redirected to the workers.
CURL = "curl --silent --show-error --fail --location --cacert shop/ca.pem --cert shop/user.pem --key shop/user.key"


class Shop(contextlib.ExitStack[bool | None]):
    def __init__(self, cluster: PackagedCluster) -> None:
        super().__init__()
        self.cluster, self.folder = cluster, cluster.workstation.dir / "shop"
        cluster.quorate(f"user add shop {GRANTS}")
        cluster.seat.send("shop", cluster.workstation)
        self.user = User(cluster, "shop").with_folder(self.folder)
        self.loads: list[Workload] = [
            *(kind(cluster, user=self.user, nodes=[cluster[1]], roaming=True, pause_s=1, name="shop") for kind in (ZooKeeperLoad, EtcdLoad, RedisLoad, S3Load)),
            FilesLoad(cluster, user=self.user, nodes=[cluster[1]], roaming=True, pause_s=1, name="shop-files", large_bytes=8192),
        ]
        self.checks = itertools.count()
        self.is_clock_ahead = False

    def start(self) -> None:
        for load in self.loads:
            load.patience_s = RECOVERY_S
            self.enter_context(load)
            assert self.missing(load, self.cluster.any, [0]) == [0], f"a loss in {load.service} would go unnoticed"

    def wait_for_progress(self) -> None:
        since = time.monotonic()
        for load in self.loads:
            load.wait_for_progress(since=since)

    def check(self) -> None:
        """The cluster must become healthy, take writes, and have all that it has acknowledged."""
        self.cluster.wait_until_healthy()
        self.wait_for_progress()
        first, *others = self.cluster.voters
        for load in self.loads:
            assert not (lost := self.missing(load, first, list(load.stored))), f"{load.service} has lost {lost}"
        for node in others:
            self.read_latest(node.host.address)
        self.use_commands(first.host.address)

    def missing(self, load: Workload, node: Node, numbers: list[int]) -> list[int]:
        """Reads through a new connection, with a single try. A wrong value is never acceptable."""
        with load.connect(self.user.reloaded(), node, PATIENCE_S) as connection:
            found = load.fetch(connection, numbers)
        assert all(found.get(it) in (None, load.record(it)) for it in numbers), f"{load.service} has changed a record"
        return [it for it in numbers if found.get(it) is None]

    def read_latest(self, host: str, *services: str) -> None:
        server = Node(self.cluster, 0, self.folder, Host(host))
        for load in self.loads:
            if not services or load.service in services:
                assert not (lost := self.missing(load, server, list(load.stored)[-3:])), f"{load.service} at {host} lacks {lost}"

    def use_commands(self, host: str) -> None:
        """curl and etcdctl verify certificates in their own ways. A Go program cannot be given another time of day."""
        user, name = self.user.but(home=self.folder.parent), f"check-{next(self.checks)}"
        url = f"https://{host}:9870/webhdfs/v1/shop-files/{name}"
        assert user.shell(f"{CURL} --request PUT --data-binary {name} '{url}?op=CREATE'; {CURL} '{url}?op=OPEN'") == name
        if not self.is_clock_ahead:
            user = user.but(variables={"ETCDCTL_ENDPOINTS": f"https://{host}:2379", "ETCDCTL_COMMAND_TIMEOUT": "60s", "ETCDCTL_DIAL_TIMEOUT": "60s"})
            assert name in user.shell(f"etcdctl put /shop/check {name}; etcdctl get /shop/check")

    @contextlib.contextmanager
    def refused(self) -> Iterator[None]:
        """Only in this block may the cluster refuse the clients, because a credential has ended or space is short."""
        with contextlib.ExitStack() as patches:
            for load in self.loads:
                patches.enter_context(mock.patch.object(load, "transient", (*load.transient, Refused, ClientError, KazooException)))
            yield
            self.wait_for_progress()

    def end_histories(self) -> None:
        """Checks them before a recovery, which may lose the last writes. From then on, the clients only store records."""
        for load in self.loads:
            load.finish()
            vars(load).update(dict.fromkeys(("prepare", "compete", "verify"), lambda *_: None))
            load.stopping.clear()
            load.open()

    def wait_until_replicated(self, node: Node) -> float:
        """Returns a time before which all acknowledged writes have reached the node."""
        now = time.monotonic()
        groups = [group for voter in self.cluster.voters for group in voter.groups().values()]
        wait_until(f"{node} to catch up", lambda: all(node.groups()[it["name"]]["applied"] >= it["commit"] for it in groups))
        return now

    def accept_loss(self, since: float, until: float) -> None:
        """Forgets those writes between two times that the cluster no longer has. They must be the last ones."""
        self.cluster.wait_until_healthy()
        self.wait_for_progress()
        for load in self.loads:
            at_risk = [number for number, when in load.stored.copy().items() if since <= when < until]
            lost = self.missing(load, self.cluster.any, at_risk)
            assert lost == at_risk[len(at_risk) - len(lost):], f"{load.service} has lost {lost}, but kept later writes"
            for number in lost:
                del load.stored[number]
