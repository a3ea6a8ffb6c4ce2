"""A node that starts has no users, or old ones. Clients do not retry a refused credential, so they must wait until the node has caught up."""

import socket
import time

import pytest
from botocore.exceptions import ClientError

from tests.harness import Cluster, Node, User, background, eventually, faults, wait_until

from .probes import APP, OK, log_in, session, with_token


def wait_for_port(node: Node) -> None:
    eventually(lambda: socket.create_connection((node.host.address, node.port("s3"))).close())


def test_a_new_node_refuses_no_client_before_it_knows_the_users():
    with Cluster(1, 1) as cluster:
        voter, worker = cluster
        admin = cluster.admin
        requests = [
            lambda: admin.s3(worker, 60).list_buckets(),
            lambda: admin.webhdfs(worker, 60).call("GET", "/", "LISTSTATUS"),
            lambda: admin.redis(worker, timeout=60).ping(),
        ]
        with faults.frozen(voter):
            worker.kill()
            next(worker.data_dir.rglob("records")).unlink()
            worker.spawn()
            wait_for_port(worker)
            answers = [background(request) for request in requests]
            time.sleep(1)
            assert not [answer.result() for answer in answers if answer.done()]
        for answer in answers:
            answer.result()


def ask_from_the_start(node: Node, user: User, former: User) -> None:
    """Each client makes one attempt, as soon as the ports exist. `former` has been removed."""

    def zookeeper() -> None:
        with session(with_token(node.cluster), node.id) as connection:
            assert log_in(connection, user.name, user.token) == OK

    def removed() -> None:
        with pytest.raises(ClientError, match="InvalidAccessKeyId"):
            former_s3.list_buckets()

    s3, former_s3 = user.s3(node), former.s3(node)
    requests = [s3.list_buckets, removed, user.redis(node).ping, lambda: user.webhdfs(node).call("GET", "/app", "LISTSTATUS"),
                lambda: user.request("GET", "/roles", at=node).ok()]
    if node in node.cluster.voters:
        requests += [zookeeper, lambda: user.etcd(node).get("/app/x")]
    node.spawn()
    wait_for_port(node)
    for answer in [background(request) for request in requests]:
        answer.result()


@pytest.mark.parametrize("id", [3, 4], ids=["voter", "worker"])
def test_a_node_that_was_away_waits_for_the_changes(id):
    with Cluster(3, 1) as cluster:
        former, node = cluster.add_user("former", "s3"), cluster[id]
        node.stop()
        user = cluster.add_user("app", *APP, "s3", "status")
        cluster.quorate("user remove former")
        ask_from_the_start(node, user, former)


def test_a_voter_that_was_away_waits_for_new_tokens():
    with Cluster(3) as cluster:
        node, known = cluster[3], cluster.admin.json("invite --list")
        node.stop()
        cluster.invite()
        (token,) = (it for it in cluster.admin.json("invite --list") if it not in known)
        with faults.frozen(cluster[1]), faults.frozen(cluster[2]):
            node.spawn()
            wait_for_port(node)
            answer = background(lambda: cluster.admin.request("GET", f"/authority?token={token['id']}", at=node).ok().json())
            time.sleep(0.5)
        assert answer.result()["proof"]


@pytest.mark.slow
def test_the_survivor_of_a_recovery_uses_no_earlier_users():
    with Cluster(3) as cluster:
        former, node = cluster.add_user("former", "s3"), cluster[1]
        # A long log keeps the earlier users for long enough.
        with cluster.admin.http(at=node) as connection:
            for verb in ("grant", "revoke") * 1000:
                connection.request("POST", f"/users/former/{verb}", {"grants": ["status"]}).ok()
        user = cluster.add_user("app", *APP, "s3", "status")
        cluster.quorate("user remove former")
        wait_until("the removal", lambda: former.request("GET", "/roles", at=node).status == 401)
        for it in cluster:
            it.kill()
        cluster.quorate(f"recover --config {node.config_file} --give-up 2,3")
        ask_from_the_start(node, user, former)
