"""Commands on a node's host: which cluster they find, with whose credentials, and whose files they leave.

Each test has its own cluster, because a command would also find a shared one. `LocalCluster` appears where `up` is the subject.
"""

import json
import os

import pytest

from tests.harness import Cluster, LocalCluster, eventually, faults, run, step, tools, wait_until

from .authority import OPENSSL
from .probes import copy_of, listeners
from .unix import SERVICE, give_to_service, public_binary, run_as_service


def bare(line, code=0, says="", cwd="/run", user=None):
    """Runs a command without any variable."""
    done = run(public_binary(), *line.split(), code=code, cwd=cwd, env={"PATH": os.environ["PATH"]}, user=user)
    assert says in done.stdout + done.stderr, line
    return done.stdout


def wait_for_local_folders(cluster):
    wait_until("the hosts' folders", lambda: all((node.dir / "local/user.json").exists() for node in cluster.voters))


def test_up_secure_needs_no_flags_on_its_host():
    with LocalCluster(3, 1, flags="--secure --racks 2", port_offset=0) as cluster:
        assert {address for address, _ in listeners(cluster[1])} == {"127.0.0.1"}
        wait_for_local_folders(cluster)
        with step("in a node's directory"):
            (cluster[2].dir / "words").write_text("to be or not to be\n")
            for line in ("status", "user list", "invite", "authority show", "member list", "config get", "node lead 2", "kv put key value", "zk ls /",
                         "fs ls /", "mr list", "fs put words /words", "mr run wordcount --input /words --output counts"):
                bare(line, cwd=cluster[2].dir)
            bare("fs cat counts/part-*", says="be\t2", cwd=cluster[2].dir)
            bare("status", 64, "it is a worker", cwd=cluster[4].dir)
        with step("anywhere else"):
            for flags in ("", f"--cluster {cluster.data_dir}", f"--cluster {cluster[3].dir}"):
                bare(f"kv get key {flags}", says="value")
            bare(f"backup --unencrypted-secrets --allow-incomplete --to {cluster.dir}/now.backup")
            bare(f"status --cluster {cluster[2].dir}")
            bare(f"status --via {cluster[2].address('admin')}")
            bare(f"status --cluster {cluster[1].address('admin')}", 1, "does not answer plain HTTP")
            cluster[1].kill()
            bare("node start 1")
            cluster.find_nodes()
        with step("two clusters are refused by name"), Cluster(1, hosts=False, init="--services etcd"):
            bare("kv get key", 64, "belong to different clusters")
            bare("kv get key", says="value", cwd=cluster[1].dir)
        with step("a restart keeps the cluster, and refuses other options"):
            cluster.down()
            for flags, cause in (("--nodes 5", "--nodes 3"), ("--port-offset 7", "--port-offset 0"), ("--workers 0", "--workers 1"),
                                 ("--racks 3", "another rack"), ("--config x", "--config does not apply")):
                bare(f"up --dir {cluster.data_dir} {flags}", 64, cause, cwd=cluster.admin.home)
            bare("up --secure --playground", 64, "--playground does not work", cwd=cluster.admin.home)
            cluster.flags = "--secure --workers 2 --edit"
            cluster.up()
            bare("kv get key", says="value")
            bare("status --workers", says="n5")


@pytest.mark.parametrize("fault", [faults.cut, pytest.param(faults.killed, marks=pytest.mark.long)])
def test_a_folder_outlives_the_host_that_it_names(tmp_path, fault):
    with Cluster(3, 1) as cluster:
        user, file = copy_of(cluster.admin, tmp_path / "copy"), tmp_path / "copy/user.json"
        for known in (cluster[4], cluster[1]):
            file.write_text(json.dumps(json.loads(file.read_text()) | {"admin": [known.address("admin")]}))
            user.quorate("invite")
            assert set(json.loads(file.read_text())["admin"]) == {node.address("admin") for node in cluster.voters}
        with fault(cluster[1]):
            eventually(lambda: user.quorate("invite"))


def test_a_folder_outlives_a_single_voter():
    with Cluster(1, 1) as cluster:
        ann = cluster.add_user("ann", "etcd")
        ann.quorate("kv put key value")
        cluster.quorate("node promote 2")
        cluster[2].is_worker = False
        cluster.wait_for_members()
        eventually(lambda: cluster.quorate("node remove 1"))
        cluster.forget(cluster[1])
        assert "value" in ann.quorate("kv get key")


@pytest.mark.needs(OPENSSL)
def test_the_token_replaces_a_bad_certificate():
    with Cluster(1) as cluster:
        ann = cluster.add_user("ann", "status", "etcd")
        assert ann.run("quorate status --json; quorate kv put key value", 0).stderr == ""
        for days, cause in ((30, "refuses the folder's certificate"), (0, "has expired")):
            ann.shell(f"openssl req -new -subj /CN=ann -key ann/user.key | openssl x509 -req -days {days} -signkey ann/user.key -out ann/user.pem")
            wait_until(cause, lambda it=cause: it in ann.run("quorate status").stderr)
            ann.fails("quorate kv get key", "help:  `quorate user renew ann`")
            ann.shell("quorate user renew ann; quorate kv get key")
        (ann.folder / "token").write_text("wrong")
        ann.fails("quorate kv get key", "does not accept the user's folder")


@pytest.mark.needs(tools.REAL_ROOT)
def test_root_uses_only_a_node_that_it_has_placed():
    with Cluster(1, hosts=False, init="--services etcd", prepare=run_as_service) as cluster:
        wait_for_local_folders(cluster)
        flag = f"--cluster {cluster[1].dir}"
        bare("user list", says="admin")
        bare("user list", says="admin", user=SERVICE)
        bare("user list", 64, "with sudo", user=SERVICE - 1)
        cluster.dir.chmod(0o1777)
        bare("user list", 64, flag)
        bare("user list", 64, flag, cwd=cluster[1].dir)
        bare(f"user list {flag}", says="admin")
        with LocalCluster(1, port_offset=0):
            bare("kv put key value")


@pytest.mark.needs(tools.REAL_ROOT)
def test_offline_commands_keep_the_owner(cluster):
    node, new = cluster[1], cluster.dir / "new"
    cluster.admin.shell(f"mkdir {new}; quorate fs mkdir /used; quorate backup --unencrypted-secrets --to {cluster.dir}/now.backup")
    for it in cluster:
        it.stop()
    give_to_service(node.dir, new)
    recover, restore = f"recover --config {node.config_file}", f"restore --from {cluster.dir}/now.backup --to {new}/restored"
    cluster.dir.chmod(0o700)
    bare(recover, 74, "must be able to enter every directory above it")
    cluster.dir.chmod(0o755)
    groups = {group["name"] for group in json.loads(bare(f"{recover} --json", 1))["groups"]}
    assert "files" in groups and not any(name[1:].isdigit() for name in groups)
    assert "quorate format" not in bare(f"{recover} --give-up 2,3", says="quorate invite")
    bare(f"log verify {node.dir}", says="is whole")
    bare(f"format --dir {new}/formatted --node 1")
    bare(f"{restore} {cluster.dir}/roots --without-users", 64, "belong to different users")
    bare(restore)
    assert {it.lstat().st_uid for path in (node.dir, new) for it in path.rglob("*")} == {SERVICE}
