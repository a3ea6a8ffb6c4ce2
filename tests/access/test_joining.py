"""`quorate init`, `invite` and `join`: which hosts get into a cluster, and which are kept out."""

import base64
import json
import re
import shutil
import struct
import time
import tomllib
from pathlib import Path

import pytest

from tests.cluster.snapshots import crc32c
from tests.harness import Cluster, Refused, User, eventually, expect_error, faults, step, wait_until
from tests.harness.network import TEST_ADDRESS

from .authority import OPENSSL, issue
from .members import ADMITTED, REJECTED, identity, link
from .probes import ask, is_trusted, listeners, wait_until_closed
from .servers import serve_page

KEEPALIVE_GROUP = b"\xff" * 7 + b"\xfe"
KEEPALIVE = struct.pack(">II", 8, crc32c(KEEPALIVE_GROUP)) + KEEPALIVE_GROUP


def prepare(node, arguments, code=0):
    """Runs `init` or `join` on the node's host, without credentials and without starting the node."""
    with node.host.enter():
        return User(node.cluster, home=node.cluster.admin.home).run(f"quorate {arguments} --dir {node.dir} --no-start", code)


def refusal(node, arguments):
    return prepare(node, arguments, 1).stderr


def foreign_token(cluster):
    return re.search(r"quorate join (\S+)", prepare(cluster.new_node(), "init").stdout)[1]


def wait_for_roles(cluster, voters, workers=()):
    def check():
        nodes = cluster.admin.json("status")["nodes"]
        assert {it["id"]: it.get("node_role") for it in nodes} == dict.fromkeys(voters, "voter") | dict.fromkeys(workers, "worker")
        assert all(group["voters"] == voters for it in nodes for group in it["groups"])

    eventually(check)


def test_three_commands_make_a_cluster():
    # The nodes start at once, so the harness cannot configure them.
    with Cluster(0, compare_digests=False) as cluster:
        first, *others = cluster.nodes = [cluster.new_node() for _ in range(3)]
        first.spawn("init", "--dir", first.dir)
        token = wait_until("the token", lambda: re.search(r"quorate join (\S+)", first.log.read()))[1]
        for node in others:
            node.spawn("join", token, "--dir", node.dir)
        cluster.admin = cluster.admin.with_folder(first.dir / "admin")
        wait_for_roles(cluster, [1, 2, 3])
        cluster.quorate(f"kv --tls --servers {others[1].address('etcd')} put greeting hello")
        assert "used up" in refusal(cluster.new_node(), f"join {token}")
        with step("tasks can read /proc, so the command line loses the token"):
            assert b"qrt1_" not in Path(f"/proc/{node.pid}/cmdline").read_bytes()
        with step("every port has TLS"):
            services = ("zookeeper_tls", "etcd", "redis", "sentinel", "admin", "webhdfs", "s3", "member")
            assert {port for address, port in listeners(node) if address != "127.0.0.1"} == set(map(node.port, services))
            assert all(is_trusted(node, node.dir / "tls/members-ca.pem" if it == "member" else cluster.admin.ca, service=it) for it in services)


def test_bad_tokens_are_refused(shared, admin):
    before = admin.json("invite --list")
    revoked, expired = shared.invite(), shared.invite("--expires 1s")
    admin.quorate(f"invite --revoke {revoked}")
    wait_until("the expiry", lambda: admin.json("invite --list") == before)
    foreign, node = foreign_token(shared), shared.new_node()
    for token, cause in ((revoked, "revoked"), (expired, "expired"), (foreign, "the secret was not sent")):
        assert cause in refusal(node, f"join {token} --via {admin.address('admin')}")
    assert "belongs to a cluster" in refusal(shared.new_node(), f"init --peers {admin.address('admin')}")


@pytest.mark.needs(OPENSSL)
@pytest.mark.parametrize("offered", ["own", "real", "own real"])
def test_an_impostor_learns_no_secret(shared, tmp_path, offered):
    pair, token = issue(tmp_path / "impostor", f"subjectAltName=IP:{TEST_ADDRESS}", "basicConstraints=CA:FALSE"), shared.invite()
    offer = "".join({"own": pair[0], "real": shared.admin.ca}[it].read_text() for it in offered.split())
    with serve_page(TEST_ADDRESS, pair, json.dumps({"ca": offer, "proof": "00"})) as (address, heard):
        assert prepare(shared.new_node(), f"join {token} --via {address} --timeout 3s", None).returncode in (1, 69)
    secret = base64.urlsafe_b64decode(token.removeprefix("qrt1_") + "==")[:16].hex()
    assert heard and all(it.startswith("GET /authority") and secret not in it for it in heard)


def test_a_worker_does_not_deny_a_shared_secret(tmp_path):
    """Of hosts that start together, each is a worker for a moment, and the others ask it too."""
    secret, wrong = tmp_path / "secret", tmp_path / "wrong"
    secret.write_text("s" * 32)
    wrong.write_text("w" * 32)
    with Cluster(1, 1, init=f"--secret-file {secret}") as cluster:
        voter, worker = (it.address("admin") for it in cluster)
        node = cluster.new_node()
        assert f"ask a voter: {voter}" in prepare(node, f"join --secret-file {secret} --via {worker} --timeout 1s", 69).stderr
        assert "the secret was not sent" in refusal(node, f"join --secret-file {wrong} --via {worker},{voter}")
        assert "has joined as node 3" in prepare(node, f"join --secret-file {secret} --via {worker},{voter}").stdout


def test_an_interrupted_join_is_repeated():
    with Cluster(1, compare_digests=False) as cluster:
        token, node = cluster.invite(), cluster.new_node()
        assert "the secret was not sent" in refusal(node, f"join {foreign_token(cluster)} --via {cluster[1].address('admin')}")
        with step("a folder in place of a file stops the join after the token's only use is spent"):
            for name in ("ca.pem", "members-ca.pem", "server.pem", "member.pem", "generation"):
                (node.dir / "tls" / name).mkdir()
                prepare(node, f"join {token}", 74)
                (node.dir / "tls" / name).rmdir()
            assert "used up" in refusal(cluster.new_node(), f"join {token}")
            wait_for_roles(cluster, [1])
        with step("it is killed later and later"):
            cluster.nodes.append(node)
            lifetime_s = 0.002
            while not node.config_file.exists():
                node.spawn("join", token, "--dir", node.dir)
                time.sleep(lifetime_s)
                node.kill()
                lifetime_s *= 1.3
        node.spawn("join", token, "--dir", node.dir)
        wait_for_roles(cluster, [1], [2])


def test_a_removed_node_is_refused():
    with Cluster(1, 1) as cluster:
        first, worker = cluster
        own = worker.dir / "tls/member.pem", worker.dir / "tls/node.key"
        with pytest.raises(Refused, match="UNKNOWN_CA"):
            link(first, cluster.admin.certificate, 2)
        assert link(first, own, 9)[1] == REJECTED
        connection, answer = link(first, own, 2)
        assert answer == ADMITTED and ask(connection, KEEPALIVE)
        expect_error("was removed from the cluster")
        cluster.quorate("node remove 2 --force")
        wait_until_closed(connection, KEEPALIVE)
        assert link(first, own, 2)[1] == REJECTED
        wait_until("the reason in its log", lambda: "was removed from the cluster" in worker.log.read())
        cluster.forget(worker)


def test_a_wiped_voter_is_replaced(cluster):
    token, (leader, follower, wiped) = cluster.invite(), cluster
    cluster.quorate("kv put greeting hello")
    assert "is running" in refusal(cluster.new_node(), f"join {token} --replace 3")
    wiped.kill()
    shutil.rmtree(wiped.data_dir)
    assert "--replace 3" in prepare(wiped, f"join {token}", None).stderr
    with step("someone formats the directory by hand, which even a follower notices"):
        cluster.quorate(f"format --dir {wiped.data_dir} --node 3 --cluster-id {identity(leader)['cluster']:x}")
        members = [it | {"worker": False} for it in tomllib.loads(wiped.config_file.read_text())["members"] if it["id"] != 2]
        wiped.configure({"join": True, "members": [*members, {"id": 2, "member": follower.address("member"), "admin": "0.0.0.0:8080"}]})
        eventually(lambda: cluster.quorate("node lead 1"))
        with faults.partitioned(wiped, leader):
            wiped.spawn()
            wait_until("the diagnosis", lambda: "n3 has lost its data" in cluster.admin.run(f"quorate status --via {follower.address('admin')}").stdout)
            cluster.forget(wiped)
    new = cluster.new_node(wiped.host)
    assert "--replace 3" in refusal(new, f"join {token}")
    eventually(lambda: prepare(new, f"join {token} --replace 3"))
    cluster.join(token="'a node that has joined ignores its token'", node=new)
    wait_for_roles(cluster, [1, 2, 4])
    assert eventually(lambda: cluster.admin.etcd(new).get("greeting")) == "hello"
