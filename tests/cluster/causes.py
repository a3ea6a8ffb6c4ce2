"""A cause for each finding of the health model. Each function starts its fault, yields, and ends the fault."""

import itertools
import json
import os
import random
import shutil
from collections.abc import Callable, Iterator

from tests.harness import MIB, Cluster, Node, eventually, expect_error, faults, network, processes, run
from tests.redis.chains import KILLED, replica_pid

DAY_S = 86_400
PROTOCOLS = {"zookeeper", "etcd", "redis", "s3", "webhdfs", "jobs", "guests", "node"}
REPOSITORY = "--repository $PWD/backups --password-file $QUORATE_CLUSTER/token"
Cause = Callable[[Cluster], Iterator[None]]
# Each cause, the findings that it must raise, and the id of the node that is asked.
CAUSES: list[tuple[Cause, set[str], int]] = []


def raises(*findings: str, at: int = 1) -> Callable[[Cause], None]:
    return lambda cause: CAUSES.append((cause, set(findings), at))


def prepare(node: Node) -> None:
    """Gives the node a disk for chunks, and a port for metrics with a certificate of its own."""
    tls = {"certificate": f"{node.dir}/metrics.pem", "key": f"{node.dir}/tls/node.key", "client_certificate": "none"}
    node.configure({"files.directories": [f"{node.dir}/chunks"], "files.dead_after_ms": 10_000, "metrics": node.address("metrics"), "metrics_tls": tls})
    issue_certificate(node)
    mount_chunks(node)
    # A low MTU drops nothing while packets travel in batches.
    network.ip("link set bridge mtu 1500 gso_max_segs 1")
    node.host.ip("link set eth0 gso_max_segs 1")


def issue_certificate(node: Node, lifetime_s: int = 365 * DAY_S) -> None:
    days, clock = -(-lifetime_s // DAY_S), node.cluster.dir / "issuer.clock"
    variables = os.environ | faults.preload_variables(clock)
    faults.set_clock(clock, lifetime_s - days * DAY_S - 1)
    run(*f"openssl req -x509 -subj /CN=metrics -days {days} -key tls/node.key -out metrics.new".split(), cwd=node.dir, env=variables)
    (node.dir / "metrics.new").rename(node.dir / "metrics.pem")


def mount_chunks(node: Node) -> None:
    places = node.cluster.dir / f"disk{node.id}", node.dir / "chunks"
    run("mkdir", "-p", *places)
    run("mount", "--bind", *places)


def upload(node: Node, path: str, replicas: int = 3) -> None:
    node.cluster.admin.webhdfs(node).put(path, random.randbytes(2 * MIB), replication=replicas)


def ready(node: Node) -> set[str]:
    """Asks as a load balancer does, without a credential."""
    balancer = node.cluster.admin.but(token="", certificate=None)
    return {it for it in PROTOCOLS if {200: True, 503: False}[balancer.request("GET", f"/ready/{it}", at=node).status]}


def tolerated_hosts(cluster: Cluster) -> int:
    return int(json.loads(cluster[1].get("/findings"))["tolerance"]["hosts"])


@raises("backup_old")
def there_is_no_backup(cluster: Cluster) -> Iterator[None]:
    yield
    cluster.quorate(f"backup {REPOSITORY}")


@raises("backup_failing")
def the_repository_is_read_only(cluster: Cluster) -> Iterator[None]:
    cluster.admin.shell(f"mkdir -p backups; quorate backup schedule set {REPOSITORY} --every 1d --wait; mount --bind -o ro backups backups")
    cluster.admin.run("quorate backup schedule run")
    yield
    cluster.admin.shell("umount --lazy backups; quorate backup schedule run")


@raises("node_down", "redundancy_low")
def a_voter_is_killed(cluster: Cluster) -> Iterator[None]:
    assert tolerated_hosts(cluster) == 1
    with faults.killed(cluster[3]):
        yield
        assert tolerated_hosts(cluster) == 0


@raises("no_majority", "no_leader")
def two_voters_fail(cluster: Cluster) -> Iterator[None]:
    with faults.killed(cluster[2]), faults.cut(cluster[3]):
        yield


@raises("disk_hangs")
def the_log_hangs(cluster: Cluster) -> Iterator[None]:
    with faults.hanging_disk(cluster[3], cluster[3].data_dir / "log"):
        cluster.quorate("kv put hanging disk")
        yield
        assert not ready(cluster[3]) and "s3" in ready(cluster[1])
        uptime_ms = cluster[2].status()["uptime_ms"]
        cluster.admin.fails("quorate restart --only 2 --timeout 10", "disk")
    assert cluster[2].status()["uptime_ms"] > uptime_ms


@raises("link_down")
def a_link_is_cut(cluster: Cluster) -> Iterator[None]:
    with faults.partitioned(cluster[2], cluster[3]):
        yield
        assert tolerated_hosts(cluster) == 0


@raises("link_down")
def large_packets_are_dropped(cluster: Cluster) -> Iterator[None]:
    network.ip(f"link set {cluster[3].host.name} mtu 600")
    yield
    network.ip(f"link set {cluster[3].host.name} mtu 1500")


@raises("no_majority", at=3)
def a_host_is_isolated(cluster: Cluster) -> Iterator[None]:
    assert ready(cluster[3]) == PROTOCOLS
    with faults.partitioned(cluster[3]):
        yield
        assert not ready(cluster[3])


@raises("not_serving", at=3)
def a_host_starts_alone(cluster: Cluster) -> Iterator[None]:
    cluster[3].kill()
    with faults.partitioned(cluster[3]):
        cluster[3].start()
        yield


@raises("node_rejected")
def a_host_has_an_empty_directory(cluster: Cluster) -> Iterator[None]:
    expect_error("rejected by a member")
    with faults.killed(node := cluster[3]):
        aside = node.data_dir.rename(node.dir / "aside")
        run("umount", "--lazy", node.dir / "chunks")
        identity = json.loads((aside / "identity.json").read_text())
        (node.data_dir / "log").mkdir(parents=True)
        (node.data_dir / "identity.json").write_text(json.dumps(identity | {"incarnation": identity["incarnation"] ^ 1}))
    yield
    with faults.killed(node):
        shutil.rmtree(node.data_dir)
        aside.rename(node.data_dir)
        mount_chunks(node)


@raises("clock_wrong")
def a_clock_is_40_days_ahead(cluster: Cluster) -> Iterator[None]:
    with faults.wrong_clock(cluster[2], 40 * DAY_S):
        yield


@raises("expiry_paused")
def all_clocks_jump(cluster: Cluster) -> Iterator[None]:
    expect_error("the cluster's time has jumped")
    with faults.wrong_clock(cluster[1], 2 * DAY_S), faults.wrong_clock(cluster[2], 2 * DAY_S), faults.wrong_clock(cluster[3], 2 * DAY_S):
        yield


@raises("disk_full")
def the_disk_is_full(cluster: Cluster) -> Iterator[None]:
    with faults.full_disk(cluster[3], free_bytes=MIB):
        # The log has allocated its next segments already.
        while cluster[3].status()["room"] == "enough":
            cluster.admin.run("quorate bench zk --size 500000 --keys 2 --clients 2 --warmup 0 --duration 1")
        yield


@raises("disk_failed")
def a_disk_for_chunks_is_unmounted(cluster: Cluster) -> Iterator[None]:
    run("umount", "--lazy", cluster[3].dir / "chunks")
    upload(cluster[3], "/meanwhile")
    yield
    mount_chunks(cluster[3])


@raises("data_unavailable")
def the_only_replica_is_silent(cluster: Cluster) -> Iterator[None]:
    disk = cluster[3].dir / "chunks"
    before = set(disk.iterdir())
    # The master may choose another host.
    for number in itertools.takewhile(lambda _: set(disk.iterdir()) <= before, range(50)):
        upload(cluster[3], f"/single/{number}", 1)
    with faults.cut(cluster[3]):
        yield
    cluster.quorate("fs rm -r --skip-trash /single")


@raises("component_down")
def redis_cannot_start(cluster: Cluster) -> Iterator[None]:
    expect_error(KILLED, "Read-only file system")
    run("mount", "--bind", "-o", "ro", directory := cluster[3].data_dir / "redis", directory)
    processes.kill(replica_pid(cluster[3]))
    yield
    assert ready(cluster[3]) & {"redis", "s3"} == {"s3"}
    run("umount", "--lazy", directory)


@raises("import_unfinished")
def an_import_is_killed(cluster: Cluster) -> Iterator[None]:
    begin = bytes(8) + b"\x01" + bytes(8) + b"\x00\x00\x00\x05/half" + bytes(8)
    cluster.admin.request("POST", "/load/zookeeper", begin).ok()
    yield
    cluster.quorate("import zookeeper --znode /half --abort")


@raises("nearly_full")
def etcd_is_nearly_full(cluster: Cluster) -> Iterator[None]:
    cluster.admin.shell("quorate config set etcd.quota_bytes 128K; quorate kv put large $(printf %0110000d 0)")
    yield
    cluster.quorate("config unset etcd.quota_bytes")


@raises("writes_refused")
def etcd_is_full(cluster: Cluster) -> Iterator[None]:
    cluster.quorate("config set etcd.quota_bytes 64K")
    eventually(lambda: cluster.admin.fails("quorate kv put more $(printf %070000d 0)", "space"))
    yield
    cluster.admin.shell("quorate config unset etcd.quota_bytes; quorate kv alarm disarm")


@raises("certificate_refused")
def a_certificate_is_overwritten(cluster: Cluster) -> Iterator[None]:
    expect_error("cannot use the changed certificate files")
    (cluster[3].dir / "metrics.pem").write_text("no certificate")
    yield
    issue_certificate(cluster[3])


@raises("certificate_expired")
def a_certificate_ends(cluster: Cluster) -> Iterator[None]:
    issue_certificate(cluster[3], 15)
    yield
    issue_certificate(cluster[3])


@raises("certificate_expires")
def a_user_expires_soon(cluster: Cluster) -> Iterator[None]:
    cluster.quorate("user add brief --grant status --lifetime 1d")
    yield
    cluster.quorate("user remove brief")


@raises("scrub_late")
def the_scrub_is_too_slow(cluster: Cluster) -> Iterator[None]:
    cluster.quorate("config set files.scrub_bytes_per_second 64K files.scrub_period_ms 10s")
    yield
    cluster.quorate("config unset files.scrub_period_ms files.scrub_bytes_per_second")


@raises("level_held")
def the_level_is_held(cluster: Cluster) -> Iterator[None]:
    cluster.quorate("upgrade --hold")
    yield
    cluster.quorate("upgrade --finish")
