"""A node that is cut off misses a revocation. It must not serve the former user when its links return, nor lock the others out meanwhile."""

import contextlib
import time

import pytest

from tests.harness import Cluster, Unknown, background, eventually, faults, step, wait_until

from .probes import APP, CREATE, KEY, OK, ask, framed, get, http_request, redis_login, session

OPEN_ACL = b"\0\0\0\1\0\0\0\x1f" + framed(b"world") + framed(b"anyone")


def late_requests(user, node):
    """Opens a connection to each service, and returns it with a request that would leave a trace."""
    s3 = user.s3(node, signature_version="s3v4")
    s3.create_bucket(Bucket="app")
    target = s3.generate_presigned_url("put_object", {"Bucket": "app", "Key": "s3"}).removeprefix(user.url("s3", node))
    create = b"\0\0\0\1" + CREATE.to_bytes(4) + framed(b"/app/late") + framed(b"") + OPEN_ACL + bytes(4)
    return [
        (user.socket("etcd", node), http_request("POST /v3/kv/put", KEY)),
        (user.socket("s3", node), f"PUT {target} HTTP/1.1\r\nHost: {node.address('s3')}\r\nContent-Length: 0\r\n\r\n".encode()),
        (user.socket("webhdfs", node), http_request("PUT /webhdfs/v1/app/webhdfs?op=MKDIRS")),
        (user.socket("admin", node), http_request("POST /users/accomplice", {"grants": ["admin"]})),
        (session(user, node.id), framed(create)),
        (redis_login(user, node.id), b"SET app:late 1\r\n"),
    ]


@pytest.mark.slow
def test_no_request_after_a_removal_takes_effect_through_a_node_that_was_cut_off(cluster):
    admin, former, node = cluster.admin, cluster.add_user("former", *APP, "s3:app", "admin"), cluster[3]
    admin.redis().set("app:early", 1)
    cluster.wait_until_healthy()
    requests = late_requests(former, node)
    with faults.partitioned(node):
        cluster.leader("system")
        admin.request("DELETE", "/users/former", at=1).ok()
        for connection, request in requests:
            with contextlib.suppress(OSError):
                connection.sendall(request)
        time.sleep(0.5)
    replies = [background(ask, connection) for connection, _ in requests]
    assert not [it for it in (reply.result() for reply in replies) if it.startswith((b"HTTP/1.1 2", b"+OK"))]
    cluster.wait_until_healthy()
    with admin.zookeeper() as client:
        client.sync("/")
        assert not client.exists("/app/late")
    assert admin.etcd().get("/app/x") is None and admin.redis().get("app:late") is None
    assert admin.webhdfs().ask("LISTSTATUS", "/app")["FileStatus"] == []
    assert "accomplice" not in admin.quorate("user list")


def test_a_node_without_a_link_to_the_leader_serves_no_removed_user(cluster):
    """It still hears a majority."""
    former, node = cluster.add_user("former", *APP), cluster[3]
    cluster.admin.redis().set("app:x", "before")
    cluster.wait_until_healthy()
    redis, etcd = redis_login(former, node.id), former.socket("etcd", node)
    with faults.partitioned(node, cluster.leader("system")):
        eventually(lambda: cluster.admin.request("DELETE", "/users/former", at=cluster.leader("system")).ok())
        replies = [background(ask, redis, b"GET app:x\r\n"), background(ask, etcd, http_request("POST /v3/kv/range", KEY | {"serializable": True}))]
        assert not [it for it in (reply.result() for reply in replies) if it.startswith((b"HTTP/1.1 2", b"$"))]


@pytest.mark.slow
def test_without_a_majority_local_reads_end_but_the_status_stays():
    def has_ended():
        try:
            app.etcd(node, timeout=2).get("/app/x", serializable=True)
        except Unknown:
            return True
        return False

    with Cluster(init="--services etcd,zookeeper", config={"stale_users_max_ms": 8000}) as cluster:
        admin, app, node = cluster.admin, cluster.add_user("app", "etcd:/app/", "zookeeper:/app"), cluster[1]
        app.etcd(node).put("/app/x", "old")
        with session(app, node.id) as znodes:
            assert get(znodes, "/app") == OK
            cluster.kill(cluster[2], cluster[3])
            with step("the lease ends, and reads go on"):
                with pytest.raises(Unknown):
                    app.etcd(node, timeout=3).put("/app/x", "new")
                assert app.etcd(node).get("/app/x", serializable=True) == "old" and get(znodes, "/app") == OK
        with step("the users are too old"):
            wait_until("the end of local reads", has_ended)
            refusal = admin.request("GET", "/users", at=node)
            assert refusal.status == 503 and "cannot confirm its users" in refusal.text
        with step("nobody is locked out"):
            admin.fails("quorate status", "no_majority", code=1)
            assert "quorate_" in admin.request("GET", "/metrics", at=node).ok().text
            assert "admit only the cluster's users" in admin.run(f"quorate doctor --config {node.config_file}").stdout
            node.stop()
            admin.quorate(f"recover --config {node.config_file} --give-up 2,3")
            cluster.forget(cluster[2])
            cluster.forget(cluster[3])
            node.start()
            eventually(lambda: app.etcd(node).put("/app/x", "new"))
