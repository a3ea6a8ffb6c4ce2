"""Erasure coding: chunks become stripes, outlast any two hosts, and follow the number of hosts."""

import contextlib
import itertools
import random
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness import MIB, Cluster, eventually, expect_error, faults, processes, step, tools, wait_until

from .chunks import chunk_files, flip, space, wait_for_layout, wait_for_replicas

CONFIG = {"files.chunk_bytes": 2 * MIB, "files.reserve_bytes": 0}
REMOVED = "this node was removed from the cluster"


class Photos:
    """A scoped user's small, multipart and large objects."""

    def __init__(self, cluster):
        self.user = cluster.add_user("ann", "s3:photos")
        self.objects = {f"small/{number}": random.randbytes(random.randrange(1, 100_000)) for number in range(50)}
        self.objects["large"] = random.randbytes(9 * MIB + 1)
        wait_for_replicas(cluster)
        s3 = self.user.s3()
        s3.create_bucket(Bucket="photos")
        for key, data in self.objects.items():
            s3.put_object(Bucket="photos", Key=key, Body=data)
        upload = {"Bucket": "photos", "Key": "parts"}
        upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
        parts = {1: random.randbytes(5 * MIB), 2: random.randbytes(300_001)}
        listed = [{"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=data)["ETag"]} for number, data in parts.items()]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": listed})
        self.objects["parts"] = b"".join(parts.values())

    def check(self, at=None):
        s3 = self.user.s3(at, retries={"total_max_attempts": 5})

        def differs(key):
            return s3.get_object(Bucket="photos", Key=key)["Body"].read() != self.objects[key]

        with ThreadPoolExecutor(8) as pool:
            assert not any(pool.map(differs, self.objects))
        start = random.randrange(8 * MIB)
        found = s3.get_object(Bucket="photos", Key="large", Range=f"bytes={start}-{start + 99_999}")["Body"].read()
        assert found == self.objects["large"][start:start + 100_000]


def decoded_bytes(cluster):
    return sum(node.metrics()["quorate_fs_decoded_bytes_total"] for node in cluster if node.is_well)


@pytest.mark.parametrize("pairs", [1, pytest.param(21, marks=pytest.mark.long)])
@pytest.mark.slow
def test_seven_hosts_code_by_default_lose_any_two_and_shrink_to_four(pairs):
    expect_error(REMOVED)
    with Cluster(5, 2, config=CONFIG) as cluster:
        photos = Photos(cluster)
        wait_until("the layout", lambda: "Coding: 4+2" in cluster.admin.run("quorate fs health").stdout)
        cluster.quorate("config set files.code_after_ms 1s")
        wait_for_layout(cluster, "4+2", 1.7)
        print(cluster.quorate("fs health"))
        cluster.quorate("config unset files.code_after_ms")
        for pair, fault in zip(random.sample(list(itertools.combinations(cluster, 2)), pairs), itertools.cycle((faults.killed, faults.cut))):
            with step(f"{pair} are {fault.__name__}"), fault(pair[0]), fault(pair[1]):
                photos.check()
                assert decoded_bytes(cluster)
            wait_for_replicas(cluster)
        with step("two hosts are replaced"):
            lost = [cluster[5], cluster[7]]
            for node in lost:
                cluster.forget(node)
            for node in lost:
                cluster.join("worker" if node.is_worker else "voter", f"--replace {node.id}")
            print(cluster.admin.run("quorate fs health").stdout)
            wait_for_replicas(cluster)
            assert "fully replicated" in cluster.quorate("fs fsck --read")
        with step("three voters and a worker stay"):
            cluster.quorate("config set voters 3 files.code_after_ms 1s")
            for node in [*cluster.voters[3:], cluster.workers[0]]:
                cluster.quorate(f"node drain {node.id}")
                eventually(lambda node=node: cluster.quorate(f"node remove {node.id}"))
                cluster.forget(node)
            wait_for_layout(cluster, None, 3.1)
            wait_for_replicas(cluster)
            photos.check()


@pytest.mark.slow
def test_coded_files_take_appends_snapshots_damage_and_a_backup(tmp_path):
    data, more = random.randbytes(4 * MIB), random.randbytes(1000)
    with Cluster(1, 4, config=CONFIG) as cluster:
        admin = cluster.admin
        wait_for_replicas(cluster)
        with step("a layout that the hosts or the factor cannot give is refused"):
            admin.fails("quorate config set files.coding 4+2", "needs 6 chunkservers, found 5")
            admin.fails("quorate config set files.coding 3+1", "survives fewer lost hosts")
            admin.fails("quorate config set files.coding yes", "is not `auto`, `off` or a layout")
        cluster.quorate("config set files.coding off files.code_after_ms 1s")
        admin.webhdfs().put("/data/log", data)
        backup = f"backup --repository {tmp_path} --unencrypted-secrets"
        cluster.quorate(backup)
        wait_until("an offer", lambda: "`quorate config set files.coding auto` would free 4" in cluster.quorate("status"))
        cluster.quorate("config set files.coding 3+2")
        wait_for_layout(cluster, "3+2", 1.7)
        with step("the next backup stores no chunk again"):
            before = sum(it.stat().st_size for it in tmp_path.rglob("*") if it.is_file())
            cluster.quorate(backup)
            assert sum(it.stat().st_size for it in tmp_path.rglob("*") if it.is_file()) < before + MIB
        cluster.quorate("fs snapshot create /data first")
        admin.webhdfs().call("POST", "/data/log", "APPEND", more)
        with step("fsck finds a damaged fragment, and it is rebuilt"):
            flip(chunk_files(cluster[3])[0])
            assert admin.webhdfs().get("/data/.snapshot/first/log") == data
            admin.run("quorate fs fsck --read")
            wait_until("a report of the damage", lambda: cluster[3].metrics()["quorate_fs_damaged_replicas_total"])
            eventually(lambda: cluster.quorate("fs fsck --read"))
        with step("a third host must not go"), faults.killed(cluster[4], cluster[5]):
            cluster.quorate(backup)
            admin.fails("quorate node remove 3", "drain")
            eventually(lambda: admin.fails("quorate fs fsck", "has 3 of 5 fragments (3+2)"))
    with Cluster(1, init=f"--from {tmp_path}", healthy=False) as restored:
        restored.quorate(f"restore --repository {tmp_path} --finish")
        assert restored.admin.webhdfs().get("/data/log") == data + more


@pytest.mark.long
def test_coded_objects_take_copies_versions_quotas_a_job_and_a_recovery():
    words = b"to be or not to be\n" * 200_000
    with Cluster(3, 4, config=CONFIG | {"files.code_after_ms": 1000}) as cluster:
        photos = Photos(cluster)
        s3, large = photos.user.s3(), photos.objects["large"]
        s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})
        s3.put_object(Bucket="photos", Key="words", Body=words)
        quota = cluster.quorate("fs quota /photos")
        wait_for_layout(cluster, "4+2", 1.7)
        assert cluster.quorate("fs quota /photos") == quota
        with faults.killed(*cluster.workers[:2]):
            s3 = photos.user.s3(cluster[1])
            s3.copy_object(Bucket="photos", Key="copy", CopySource="photos/large")
            s3.put_object(Bucket="photos", Key="large", Body=b"newer")
            assert s3.get_object(Bucket="photos", Key="large", VersionId="null")["Body"].read() == large
            s3.delete_object(Bucket="photos", Key="large", VersionId="null")
            s3.copy_object(Bucket="photos", Key="large", CopySource="photos/copy")
            cluster.quorate("mr run wordcount --input /photos/words --output /counts --reduces 1")
            assert cluster.quorate("fs cat /counts/part-00000").split() == ["be", "400000", "not", "200000", "or", "200000", "to", "400000"]
        wait_for_replicas(cluster)
        with step("two of three voters are lost"):
            cluster.kill()
            for node in cluster.voters[1:]:
                cluster.forget(node)
            [id, *_] = re.findall(r"--join (\w{16})", cluster.quorate(f"recover --config {cluster[1].config_file} --give-up 2,3 2>&1"))
            for node in cluster.workers:
                cluster.quorate(f"recover --config {node.config_file} --join {id}")
            cluster.start()
            eventually(photos.check)
            wait_for_layout(cluster, "2+2", 2.2)
            photos.check()


@contextlib.contextmanager
def killed_at(node, calls, chunks):
    """The kernel kills the node when it makes one of these system calls for the file of one of these chunks."""
    paths = [f"-P{node.data_dir}/files/chunks/{chunk:016x}.chunk" for chunk in chunks]
    command = ["strace", "-f", "-o/dev/null", f"-p{node.pid}", f"-etrace={calls}", f"-einject={calls}:signal=KILL", *paths]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert "attached" in tracer.stderr.readline()
            yield
        finally:
            tracer.kill()


@pytest.mark.long
@pytest.mark.needs(tools.STRACE)
@pytest.mark.parametrize(("calls", "copies"), [
    pytest.param("openat", 0, id="the-ids-are-reserved"),
    pytest.param("fdatasync", 0, id="the-fragments-are-written"),
    pytest.param("pread64,preadv2", 0, id="they-are-read-back"),
    pytest.param("unlink,unlinkat", 3, id="the-stripe-is-committed"),
    pytest.param("unlink,unlinkat", 1, id="the-copies-are-deleted"),
])
def test_a_crash_of_all_hosts_during_a_conversion_loses_nothing_and_leaves_nothing(calls, copies):
    """The first to die are holders of copies, or else a host that gets a fragment."""
    data = random.randbytes(2 * MIB)
    with Cluster(3, 3, config=CONFIG | {"files.coding": "4+2"}) as cluster:
        wait_for_replicas(cluster)
        cluster.admin.webhdfs().put("/file", data)
        holders = [node for node in cluster if chunk_files(node)]
        [chunk] = {int(path.stem, 16) for node in holders for path in chunk_files(node)}
        victims = holders[:copies] or [next(node for node in cluster if node not in holders)]
        with contextlib.ExitStack() as tracers:
            for node in victims:
                tracers.enter_context(killed_at(node, calls, [chunk] if copies else range(chunk + 1, chunk + 50)))
            cluster.quorate("config set files.code_after_ms 1s")
            wait_until("the step", lambda: not any(processes.is_alive(node.pid) for node in victims))
        for node in victims:
            node.wait_for_exit()
        cluster.kill()
        print({node: [path.stem for path in chunk_files(node)] for node in cluster})
        cluster.start()
        assert eventually(lambda: cluster.admin.webhdfs().get("/file")) == data
        wait_until("one fragment on each host", lambda: [len(chunk_files(node)) for node in cluster] == [1] * 6 and space(cluster)["stripes"])
        with faults.killed(*cluster.workers[:2]):
            assert cluster.admin.webhdfs().get("/file") == data
