"""Backups, prunes and restores under kills, full disks and damage.

    faults.py --quorate target/release/quorate [--long]
"""

import argparse
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from backup_cluster import MIB, Cluster, Record, Repository, require, wait_until

# isort: split
import namespaces
import redis
from secure_cluster import ADMIN, HOST, REDIS, Proof, SecureCluster


def kills(repository: Repository, call: str, *words: object) -> Iterator[None]:
    """Kills the command at its first such system call, then at its second, and so on until it succeeds."""
    require("strace")
    for count in itertools.count(1):
        trace = ["strace", "-f", "-o", "/dev/null", f"--trace=/^{call}", f"--inject=/^{call}:signal=KILL:when={count}"]
        done = subprocess.run([*trace, *repository.command(*words)], capture_output=True, timeout=120, check=False)
        if done.returncode == 0:
            assert count > 1, f"the command makes no {call}"
            return
        assert done.returncode == -signal.SIGKILL, done
        yield


def restored(cluster: Cluster, repository: Repository, path: str) -> bytes:
    repository.run("restore", "--admin", cluster.admin(), "--path", path, "--as", "/restored")
    content = cluster.fs("GET", "/restored", "OPEN")
    cluster.delete("/restored")
    return content


def killed_commands_damage_nothing(cluster: Cluster, repository: Repository) -> str:
    backup, count = ("backup", "--admin", cluster.admin()), 0
    cluster.put("/kept", content := os.urandom(5 * MIB))
    for call in ("rename", "unlink", "fsync"):
        cluster.put("/changing", os.urandom(2 * MIB))
        earlier = repository.run(*backup)["id"]
        cluster.put("/changing", os.urandom(2 * MIB))
        for _ in kills(repository, call.replace("unlink", "write"), *backup):
            repository.run("backup", "verify")
            assert earlier in [it["id"] for it in repository.run("backup", "list")]
            count += 1
        for _ in kills(repository, call, "backup", "prune", "--keep-last", 1):
            assert repository.run("backup", "verify")["backups"] >= 1
            count += 1
    count += len(list(kills(repository, "connect", "restore", "--admin", cluster.admin(), "--path", "/kept", "--as", "/again")))
    assert cluster.fs("GET", "/again", "OPEN") == content
    with repository.new_cluster(1) as new:
        count += len(list(kills(repository, "sendto", "restore", "--admin", new.admin(), "--finish")))
        assert new.fs("GET", "/kept", "OPEN") == content
    return f"{count} kills"


def start_slowly(cluster: Cluster, repository: Repository) -> subprocess.Popen[str]:
    """Returns a backup that has been paused in the middle of its chunks."""
    backup = repository.start("backup", "--admin", cluster.admin(), "--limit-rate", "12M")
    wait_until("a journal", lambda: any(repository.path.glob("journals/*")), 120)
    backup.send_signal(signal.SIGSTOP)
    return backup


def an_interrupted_backup_resumes(cluster: Cluster, repository: Repository) -> None:
    cluster.put("/large", content := os.urandom(60 * MIB))
    start_slowly(cluster, repository).kill()
    repository.run("backup", "prune", "--keep-last", 1)
    assert repository.run("backup", "--admin", cluster.admin())["read_bytes"] < len(content)
    assert restored(cluster, repository, "/large") == content
    cluster.put("/large", content)
    assert repository.run("backup", "--admin", cluster.admin())["added_bytes"] < MIB


def prune_waits_for_a_backup(cluster: Cluster, repository: Repository, pause_s: float = 0) -> None:
    cluster.put("/large", content := os.urandom(60 * MIB))
    backup = start_slowly(cluster, repository)
    prune = repository.start("backup", "prune", "--keep-last", 1)
    assert prune.stderr and "waiting" in prune.stderr.readline()
    cluster.delete("/large")
    time.sleep(pause_s)
    backup.send_signal(signal.SIGCONT)
    assert [repository.finish(backup)["id"]] == repository.finish(prune)["kept"]
    assert restored(cluster, repository, "/large") == content


def a_lease_keeps_deleted_chunks_until_the_backup_ends(cluster: Cluster, repository: Repository) -> None:
    """Without a lease, they would be gone after 30 s."""
    prune_waits_for_a_backup(cluster, repository, 45)
    wait_until("the end of the chunks", lambda: not any(Path(cluster.data).glob("*/files/chunks/*.chunk")), 120)


def a_full_disk_damages_nothing(cluster: Cluster, repository: Repository) -> None:
    repository.path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=10m", "none", repository.path], check=True)
    for _ in range(2):
        cluster.put("/kept", content := os.urandom(2 * MIB))
        repository.run("backup", "--admin", cluster.admin())
    cluster.put("/large", os.urandom(20 * MIB))
    assert "No space left" in repository.run("backup", "--admin", cluster.admin(), status=74)
    assert repository.run("backup", "verify")["backups"] == 2
    assert repository.run("backup", "prune", "--keep-last", 1)["freed_bytes"] > 2 * MIB
    assert restored(cluster, repository, "/kept") == content
    subprocess.run(["umount", repository.path], check=True)


def damage_is_named_and_the_rest_is_restored(cluster: Cluster, repository: Repository) -> None:
    cluster.put("/d/good", good := os.urandom(2 * MIB))
    repository.run("backup", "--admin", cluster.admin())
    cluster.put("/d/bad", os.urandom(3 * MIB))
    second = repository.run("backup", "--admin", cluster.admin())["id"]
    piece = max(repository.pieces(), key=lambda it: it.stat().st_size)
    content = piece.read_bytes()
    piece.write_bytes(bytes([content[0] ^ 1]) + content[1:])
    assert repository.run("backup", "verify", status=1)["lost"] == {second: ["/d/bad"]}
    with repository.new_cluster(1) as new:
        for words, path in [(["--finish"], "/d/good"), (["--path", "/d", "--as", "/e"], "/e/good")]:
            report = repository.run("restore", "--admin", new.admin(), *words, status=1)
            assert [it.split(":")[0] for it in report["left_out"]] == ["/d/bad"]
            assert new.fs("GET", path, "OPEN") == good
    piece.unlink()
    assert repository.run("backup", "verify", status=1)["lost"] == {second: ["/d/bad"]}
    repository.run("backup", "--admin", cluster.admin())
    repository.run("backup", "verify")


def a_backup_without_its_manifest_hides_no_other(cluster: Cluster, repository: Repository) -> None:
    cluster.put("/kept", b"kept")
    emptied, garbled, whole = (repository.run("backup", "--admin", cluster.admin())["id"] for _ in range(3))
    for copy in ["copy-1", "copy-2"]:
        (repository.path / "backups" / emptied / copy).unlink()
        (repository.path / "backups" / garbled / copy).write_bytes(b"garbled")
    assert [it["id"] for it in repository.run("backup", "list", status=1)] == repository.run("backup", "verify", status=1)["whole"] == [whole]
    assert garbled in repository.run("backup", "prune", "--keep-last", 1, status=74)
    assert "it may be the latest" in repository.run("restore", "--admin", cluster.admin(), "--path", "/kept", status=74)
    shutil.rmtree(repository.path / "backups" / garbled)
    assert [it["id"] for it in repository.run("backup", "list")] == [whole]
    assert restored(cluster, repository, "/kept") == b"kept"
    assert repository.run("backup", "prune", "--keep-last", 1)["empty_folders"] == [emptied]
    repository.run("backup", "verify")


def a_lost_chunk_does_not_prevent_a_backup(cluster: Cluster, repository: Repository) -> None:
    cluster.put("/lost", os.urandom(MIB // 2))
    for chunk in Path(cluster.data).glob("*/files/chunks/*.chunk"):
        os.truncate(chunk, 9000)
    cluster.put("/kept", b"kept")
    assert repository.run("backup", "--admin", cluster.admin(), status=1)["omitted"] == ["/lost: no replica can be read"]
    assert restored(cluster, repository, "/kept") == b"kept"


def a_cluster_whose_disks_were_rolled_back_is_read_again(cluster: Cluster, repository: Repository) -> None:
    """It has the same id, and gives the same chunk ids to other bytes."""
    cluster.stop_all()
    subprocess.run(["cp", "-a", "--sparse=always", cluster.data, f"{cluster.data}.old"], check=True)
    for content in (b"first", b"other"):
        cluster.start_all()
        cluster.put("/file", content)
        repository.run("backup", "--admin", cluster.admin())
        assert restored(cluster, repository, "/file") == content
        if content == b"first":
            cluster.stop_all()
            shutil.rmtree(cluster.data)
            os.rename(f"{cluster.data}.old", cluster.data)


def node_ids_are_kept_and_unused_services_stay_unused(cluster: Cluster, repository: Repository) -> None:
    assert set(repository.run("backup", "--admin", cluster.admin())["parts"]) == {"zookeeper", "etcd", "jobs"}
    cluster.stop_all()
    node, file = Path(cluster.dir, "n7"), Path(cluster.dir, "single")
    repository.run("restore", "--ids", 7, "--to", node)
    config = node.with_suffix(".toml")
    config.write_text(f"node = 7\ndata_dir = '{node}'\n[[members]]\nid = 7\nmember = '127.0.0.1:7400'\nzookeeper = '127.0.0.1:2181'\nadmin = '127.0.0.1:8080'")
    server = subprocess.Popen([cluster.binary, "serve", "--config", config], stdout=subprocess.DEVNULL)
    try:
        wait_until("a backup of node 7", lambda: subprocess.run([cluster.binary, "backup", "--to", file], capture_output=True, check=False).returncode == 0)
        second = repository.run("backup")["id"]
    finally:
        server.kill()
    assert "several clusters" in repository.run("restore", "--to", f"{node}a", status=65)
    assert repository.run("restore", "--backup", second[:8], "--to", f"{node}a")["ids"] == [7]
    assert json.loads(subprocess.check_output([cluster.binary, "restore", "--json", "--from", file, "--to", f"{node}b"]))["ids"] == [7]


def a_backup_leaves_a_silent_replica_and_a_silent_node(binary: str) -> None:
    """Without that, it would wait for longer than the harness does."""
    with SecureCluster(binary) as cluster:
        client = redis.Redis(HOST, REDIS, username="admin", password=Proof.of(cluster.admin).token, ssl=True, ssl_ca_certs=str(cluster.admin / "ca.pem"))
        for number in range(30):
            client.set(str(number), os.urandom(MIB))
        wait_until("all replicas", lambda: cluster.run(cluster.admin, "quorate status --strict").returncode == 0, 120, 1)
        node = cluster.pids()[1]
        [replica] = (int(pid) for file in Path(f"/proc/{node}/task").glob("*/children") for pid in file.read_text().split())
        backup = f"quorate backup --admin {HOST}:{ADMIN} --unencrypted-secrets --repository"
        try:
            os.kill(replica, signal.SIGSTOP)
            cluster.shell(cluster.admin, f"{backup} first")
            os.kill(replica, signal.SIGKILL)
            output = cluster.shell(cluster.admin, f"""{backup} second --limit-rate 4M 2>&1 &
                until find second -size +3M | grep -q .; do sleep 0.1; done; kill -STOP {node}; wait $!""")
            assert "has stopped answering" in output, output
        finally:
            os.kill(node, signal.SIGCONT)


CASES = [
    an_interrupted_backup_resumes, prune_waits_for_a_backup, a_full_disk_damages_nothing, damage_is_named_and_the_rest_is_restored,
    a_cluster_whose_disks_were_rolled_back_is_read_again, node_ids_are_kept_and_unused_services_stay_unused, a_backup_without_its_manifest_hides_no_other,
]
LONG_CASES = [killed_commands_damage_nothing, a_lease_keeps_deleted_chunks_until_the_backup_ends, a_lost_chunk_does_not_prevent_a_backup]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True, type=os.path.abspath)
    parser.add_argument("--long", action="store_true", help="run the slow cases instead")
    args, record = parser.parse_args(), Record()
    namespaces.enter()
    for case in LONG_CASES if args.long else CASES:
        with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as place, Cluster(args.quorate, 1) as cluster:
            record.case(case.__name__.replace("_", " "), case, cluster, Repository(args.quorate, Path(place, "backups"), None))
    if args.long:
        record.case("a backup leaves a silent replica and a silent node", a_backup_leaves_a_silent_replica_and_a_silent_node, args.quorate)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
