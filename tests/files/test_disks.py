"""Disks that fill up, fail, hang or are unmounted, and the order of syncs and acknowledgements (GFS-1, GFS-3, GFS-4)."""

import random
import re
import time
from functools import partial

import pytest

from tests.harness import MIB, Cluster, Refused, eventually, faults, run, step, tools, wait_until

from .chunks import servers, use_disks, wait_for_replicas


def bind(disk, mount_point):
    for path in (disk, mount_point):
        path.mkdir(exist_ok=True)
    run("mount", "--bind", disk, mount_point)


def unmount(mount_point):
    run("umount", "--lazy", mount_point)


def wait_for_finding(cluster, words):
    eventually(lambda: cluster.admin.fails("quorate status --strict", words, code=1))


@pytest.mark.needs(tools.STRACE)
def test_every_replica_syncs_before_the_acknowledgement():
    """GFS-1"""
    def spans(node, call):
        trace = "".join(path.read_text() for path in node.dir.glob("trace.*"))
        return sorted((float(start), float(start) + float(took)) for start, took in re.findall(rf"(?m)^(\S+) {call}.* <([\d.]+)>$", trace))

    def trace(node):
        # Slow syncs make a missing wait visible.
        calls = ["-e", "trace=pwrite64,fdatasync,fsync,write,writev,sendto", "-e", "inject=fdatasync,fsync:delay_enter=20000"]
        node.wrapper = ["strace", "--seccomp-bpf", "-D", "-ff", "-ttt", "-T", "-yy", *calls, "-o", f"{node.dir}/trace"]

    def check(began, port):
        # TLS hides the text, but the reply is the next thing that the node sends on this connection.
        reply = min(start for start, _ in spans(cluster[1], rf"\w+\(\S+:9870->\S+:{port}\]>") if began < start)
        durable = 0.0
        for node in cluster:
            written = max(end for start, end in spans(node, r"pwrite64\(\S+\.chunk>") if began < start < reply)
            durable = max(durable, min(end for start, end in spans(node, r"fdatasync\(\S+\.chunk>") if written <= start))
            for created, _ in spans(node, 'pwrite64.*"QRTCHUNK'):
                assert reply < created or any(created < end < reply for _, end in spans(node, r"fsync\(\S+/chunks>")), "no sync of the directory"
        logged = [node for node in cluster if any(durable < start and end < reply for start, end in spans(node, r"fdatasync\(\S+\.log>"))]
        assert len(logged) >= 2, "the order must be: chunks synced, log synced on a majority, reply"

    # Comparing digests would add syncs of the log.
    with Cluster(prepare=trace, compare_digests=False) as cluster, cluster.admin.webhdfs(1) as files:
        wait_for_replicas(cluster)
        files.ask("GETFILESTATUS")
        for size in (100, 100, 3 * MIB, 100):
            began = time.time()
            files.put("/file", random.randbytes(size))
            # The trace may lack its last lines.
            eventually(partial(check, began, files.connection.sock.getsockname()[1]), ValueError, seconds=30)


def test_full_disks_refuse_clearly_and_keep_the_old_content():
    def prepare(node):
        use_disks(node)
        faults.mount_disk(node.cluster, node.dir / "disk", "24m")

    with Cluster(prepare=prepare, config={"files.chunk_bytes": 4 * MIB}) as cluster, cluster.admin.webhdfs() as files:
        wait_for_replicas(cluster)
        files.put("/file", b"old")
        with pytest.raises(Refused, match="no space left"):
            files.put("/file", new := random.randbytes(40 * MIB))
        assert files.get("/file") == b"old"
        for node in cluster:
            run("mount", "-o", "remount,size=200m", node.dir / "disk")
        wait_until("free space", lambda: all(it["disks"][0]["free"] > 100 * MIB for it in servers(cluster).values()))
        files.put("/file", new)
        assert cluster.admin.webhdfs(2).get("/file") == new


def test_the_chunks_of_a_failed_disk_are_copied_to_the_other():
    """GFS-3"""
    with Cluster(prepare=lambda node: use_disks(node, "a", "b"), config={"files.chunk_bytes": MIB}) as cluster, cluster.admin.webhdfs(1) as files:
        wait_for_replicas(cluster)
        data, failing, other = random.randbytes(8 * MIB), cluster[1].dir / "a", cluster[1].dir / "b"
        files.put("/before", data)
        stored = {path.name for path in failing.glob("*.chunk")}
        assert stored and any(other.glob("*.chunk")), "both disks are used"
        run("mount", "-t", "tmpfs", "-o", "ro", "tmpfs", failing)
        files.put("/after", data)
        assert files.get("/before") == files.get("/after") == data
        wait_until("the failure in the health report", lambda: servers(cluster)[1]["disks"][0]["failed"])
        wait_for_finding(cluster, "has a failed disk")
        wait_until("new replicas", lambda: stored <= {path.name for path in other.iterdir()})
        cluster[1].kill()
        cluster[1].start()
        assert eventually(lambda: files.get("/before")) == data, "a node starts with a broken disk"


def test_an_unmounted_disk_counts_as_failed_until_it_returns_or_is_replaced():
    def prepare(node):
        use_disks(node)
        bind(node.dir / "old", node.dir / "disk")

    with Cluster(prepare=prepare, config={"files.chunk_bytes": MIB}) as cluster:
        admin, node, data = cluster.admin, cluster[3], random.randbytes(2 * MIB)
        mount_point, old, new = (node.dir / name for name in ("disk", "old", "new"))
        wait_for_replicas(cluster)
        admin.webhdfs().put("/before", data)
        wait_until("the list of disks", (node.data_dir / "chunk-disks.json").exists)
        with step("the node starts without the disk"):
            with faults.stopped(node):
                unmount(mount_point)
            wait_for_finding(cluster, f"{mount_point} has failed: its directory is missing or empty")
            assert node.metrics()["quorate_fs_failed_disks"] == 1 and f"{mount_point}/use-this-disk" in node.log.read()
            admin.webhdfs(node).put("/after", data)
            assert admin.webhdfs(node).get("/before") == data and not any(mount_point.iterdir())
        with step("the disk returns"):
            bind(old, mount_point)
            wait_for_replicas(cluster)
            cluster.wait_until_healthy()
        with step("the running node notices an unmount"):
            unmount(mount_point)
            admin.webhdfs(node).put("/meanwhile", data)
            wait_for_finding(cluster, f"{mount_point} has failed")
            assert not any(mount_point.iterdir())
        with step("a new disk replaces it"):
            bind(new, mount_point)
            (mount_point / "use-this-disk").touch()
            wait_for_replicas(cluster)
            cluster.wait_until_healthy()
            assert len(list(new.glob("*.chunk"))) >= 6 and not (new / "use-this-disk").exists()
            assert node.metrics()["quorate_fs_damaged_replicas_total"] == 0


def test_a_node_does_not_start_without_its_log_or_without_the_file_system_of_a_subdirectory():
    def prepare(node):
        bind((node.data_dir / "log").rename(node.dir / "disk"), node.data_dir / "log")
        faults.mount_disk(node.cluster, node.data_dir / "guests")

    with Cluster(voters=1, prepare=prepare) as cluster:
        admin, node = cluster.admin, cluster[1]
        admin.webhdfs().put("/file", b"kept")
        wait_until("the list of parts", (node.data_dir / "parts.json").exists)
        with faults.stopped(node), node.host.enter():
            for part, words in [("guests", "a file system of its own"), ("log", "has written a log there")]:
                unmount(node.data_dir / part)
                admin.fails(f"quorate serve --config {node.config_file}", words, code=74)
                assert not any((node.data_dir / part).iterdir())
            bind(node.dir / "disk", node.data_dir / "log")
            (node.data_dir / "parts.json").unlink()
        assert eventually(lambda: admin.webhdfs().get("/file")) == b"kept"


@pytest.mark.release
def test_writes_avoid_a_hanging_disk_until_it_recovers():
    def replaced_chains():
        return [node.metrics()["quorate_fs_replaced_chains_total"] for node in cluster]

    with Cluster(disks=True, prepare=use_disks, config={"files.dead_after_ms": 600_000}) as cluster:
        admin, disk, data = cluster.admin, cluster[1].dir / "disk", random.randbytes(300_000)
        wait_for_replicas(cluster)
        admin.webhdfs().put("/before", data)
        with faults.hanging_disk(cluster[1], disk):
            admin.webhdfs(2).put("/first", data)
            wait_for_finding(cluster, f"{disk} hangs")
            # A primary forgets a slow replica after 5 s, so only the hanging node's reports can keep these writes away.
            stored, replaced = set(disk.glob("*.chunk")), replaced_chains()
            for _ in range(14):
                for node in cluster:
                    admin.webhdfs(node).put(f"/at-{node}", data)
                    assert admin.webhdfs(node).get("/before") == data
                time.sleep(0.5)
            assert set(disk.glob("*.chunk")) <= stored and cluster[1].metrics()["quorate_fs_hanging_disks"] == 1
            assert replaced_chains() == replaced
        wait_for_replicas(cluster)
        cluster.wait_until_healthy()
