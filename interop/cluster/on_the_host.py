#!/usr/bin/env python3
"""`quorate up --secure`, and commands on a node's host: which cluster they find, with whose credentials, and whose files they leave."""

import argparse
import contextlib
import functools
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Missing, Record, wait_until
from secure_cluster import ADMIN, HOST, SecureCluster

SERVICE = 65534


def bare(cluster: SecureCluster, line: str, code: int = 0, says: str = "", cwd: Path | None = None, user: int | None = None) -> str:
    """Runs a command with no variables, by default in an empty directory."""
    with tempfile.TemporaryDirectory() as empty:
        os.chmod(empty, 0o755)
        command = [cluster.binary, *line.split()]
        done = subprocess.run(command, cwd=cwd or empty, env={"PATH": os.environ["PATH"]}, user=user, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == code and says in done.stdout + done.stderr, (line, done.returncode, done.stdout, done.stderr)
    return done.stdout


def given_to_the_service(path: Path) -> Path:
    if subprocess.run(["chown", "-R", f"{SERVICE}:{SERVICE}", path], capture_output=True, check=False).returncode:
        raise Missing("root")
    return path


def admins(folder: Path) -> set[str]:
    return set(json.loads((folder / "user.json").read_text())["admin"])


def nodes_listen_only_on_loopback(cluster: SecureCluster) -> None:
    sockets = [line.split() for name in ("tcp", "tcp6") for line in Path("/proc/net", name).read_text().splitlines()[1:]]
    assert {it[1].split(":")[0] for it in sockets if it[3] == "0A"} == {"0100007F"}


def commands_need_no_flag(cluster: SecureCluster) -> None:
    wait_until("the hosts' folders", lambda: all((cluster.dir / name / "local" / "user.json").exists() for name in ("n2", "n3")), 60)
    for line in ("status", "user list", "invite", "authority show", "member list", "config get", "node lead 2", "kv put key value", "zk ls /", "fs ls /", "mr list"):
        bare(cluster, line, cwd=cluster.dir / "n2")
    (cluster.dir / "n2" / "words").write_text("to be or not to be\n")
    for line in ("fs put words /words", "mr run wordcount --input /words --output counts"):
        bare(cluster, line, cwd=cluster.dir / "n2")
    bare(cluster, "fs cat counts/part-*", says="be\t2", cwd=cluster.dir / "n2")
    for line in ("kv get key", f"kv get key --cluster {cluster.dir}", f"kv get key --cluster {cluster.dir}/n3"):
        bare(cluster, line, says="value")
    for line in (f"backup --unencrypted-secrets --to {cluster.dir}/now.backup", f"status --dir {cluster.dir}/n2", f"status --via {HOST}:{ADMIN + 1}"):
        bare(cluster, line)
    bare(cluster, "status", 64, "it is a worker", cwd=cluster.dir / "n4")
    bare(cluster, f"status --cluster {HOST}:{ADMIN}", 1, "does not answer plain HTTP")


def a_folder_outlives_the_host_that_it_names(cluster: SecureCluster) -> None:
    folder = Path(shutil.copytree(cluster.admin, cluster.dir / "copy"))
    file = folder / "user.json"
    for known in (ADMIN + 3, ADMIN):
        file.write_text(json.dumps({**json.loads(file.read_text()), "admin": [f"{HOST}:{known}"]}))
        cluster.shell(folder, "quorate invite")
        assert admins(folder) == {f"{HOST}:{ADMIN + i}" for i in range(3)}
    cluster.kill(1)
    wait_until("a token from the others", lambda: cluster.run(folder, "quorate invite").returncode == 0, 60)
    bare(cluster, "node start --id 1")


def the_token_replaces_a_bad_certificate(cluster: SecureCluster) -> None:
    ann = cluster.add("ann", "status", "etcd")
    assert cluster.run(ann, "quorate status --json && quorate kv get key").stderr == ""

    def is_noted(cause: str) -> bool:
        return cause in cluster.run(ann, "quorate status").stderr

    for days, cause in (("30", "refuses the folder's certificate"), ("0", "has expired")):
        sign = f"openssl req -new -subj /CN=ann -key ann/user.key | openssl x509 -req -days {days} -signkey ann/user.key -out ann/user.pem"
        cluster.shell(ann, sign)
        wait_until(cause, functools.partial(is_noted, cause))
        cluster.refused(ann, "quorate kv get key", "help:  `quorate user renew ann`")
        cluster.shell(ann, "quorate user renew ann")
        wait_until("the new certificate", lambda: cluster.run(ann, "quorate kv get key").returncode == 0)
    (ann / "token").write_text("wrong")
    cluster.refused(ann, "quorate kv get key", "does not accept the user's folder")


@contextlib.contextmanager
def second_cluster(cluster: SecureCluster, place: Path) -> Iterator[None]:
    """Runs a node in `place`/node, as the owner of `place`."""
    user = place.stat().st_uid
    command = [cluster.binary, "init", "--dir", str(place / "node"), "--voters", "1", "--advertise", HOST, "--port-offset", "50", "--services", "etcd"]
    with subprocess.Popen(command, user=user, cwd="/", stdout=subprocess.DEVNULL) as node:
        try:
            ask = [cluster.binary, "user", "list", "--cluster", str(place / "node")]
            wait_until("the second cluster", lambda: subprocess.run(ask, capture_output=True, check=False).returncode == 0, 60)
            yield
        finally:
            node.kill()


def two_clusters_are_refused_by_name(cluster: SecureCluster) -> None:
    with second_cluster(cluster, Path(tempfile.mkdtemp())):
        bare(cluster, "kv get key", 64, "belong to different clusters")
        bare(cluster, "kv get key", says="value", cwd=cluster.dir / "n1")


def a_restart_keeps_the_cluster_and_refuses_other_options(cluster: SecureCluster) -> None:
    cluster.stop_all()
    for options, cause in (
        ("--nodes 5", "--nodes 3"), ("--port-offset 7", "--port-offset 0"), ("--workers 0", "--workers 1"), ("--racks 3", "another rack"), ("--config x", "--config does not apply"),
    ):
        bare(cluster, f"up --dir {cluster.dir} {options}", 64, cause)
    bare(cluster, "up --secure --playground", 64, "--playground does not work")
    cluster.options = ("--workers", "2", "--edit")
    cluster.start_all()
    bare(cluster, "kv get key", says="value")
    assert "n5" in bare(cluster, "status --workers")


def root_uses_only_a_node_that_it_has_placed(cluster: SecureCluster) -> None:
    cluster.stop_all()
    top = Path(tempfile.mkdtemp())
    top.chmod(0o755)
    (top / "service").mkdir()
    place = given_to_the_service(top / "service")
    cluster.binary = shutil.copy(cluster.binary, str(top))
    with second_cluster(cluster, place):
        bare(cluster, "user list", says="admin")
        bare(cluster, "user list", says="admin", user=SERVICE)
        bare(cluster, "user list", 64, "with sudo", user=SERVICE - 1)
        top.chmod(0o1777)
        bare(cluster, "user list", 64, f"--cluster {place}/node")
        bare(cluster, "user list", 64, f"--cluster {place}/node", cwd=place / "node")
        bare(cluster, f"user list --cluster {place}/node", says="admin")
        with subprocess.Popen([cluster.binary, "up", "--nodes", "1"], cwd=top, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as plain:
            try:
                assert plain.stdout and plain.stdout.readline()
                bare(cluster, "kv put key value")
            finally:
                plain.terminate()


def offline_commands_keep_the_owner(cluster: SecureCluster) -> None:
    cluster.stop_all()
    node = cluster.dir / "n1"
    new = cluster.dir / "new"
    new.mkdir()
    for path in (node, new):
        given_to_the_service(path)
    recover = f"recover --config {node}/quorate.toml"
    bare(cluster, recover, 74, "must be able to enter every directory above it")
    cluster.dir.chmod(0o755)
    groups = {group["name"] for group in json.loads(bare(cluster, f"{recover} --json", 1))["groups"]}
    assert "files" in groups and not any(name[1:].isdigit() for name in groups), groups
    assert "quorate format" not in bare(cluster, f"{recover} --give-up 2,3", says="quorate invite")
    bare(cluster, f"log verify {node}", says="is whole")
    bare(cluster, f"format --dir {new}/formatted --node 1")
    restore = f"restore --from {cluster.dir}/now.backup --to {new}/restored"
    bare(cluster, f"{restore} {cluster.dir}/roots", 64, "belong to different users")
    bare(cluster, restore)
    assert {it.lstat().st_uid for path in (node, new) for it in path.rglob("*")} == {SERVICE}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    args = parser.parse_args()
    namespaces.enter()
    record = Record()
    with SecureCluster(args.quorate, "--workers", "1", "--racks", "2") as cluster:
        for case in (
            nodes_listen_only_on_loopback, commands_need_no_flag, a_folder_outlives_the_host_that_it_names, the_token_replaces_a_bad_certificate,
            two_clusters_are_refused_by_name, a_restart_keeps_the_cluster_and_refuses_other_options, root_uses_only_a_node_that_it_has_placed,
            offline_commands_keep_the_owner,
        ):
            record.case(case.__name__.replace("_", " "), case, cluster)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
