"""On a cluster that is set up by hand and has no users, other Unix users and tasks get no further than the status on the admin port."""

import json
import os
import socket

import pytest

from tests.harness import ManualCluster, eventually, tools

from .routes import NOTHING, REQUESTS, USER, is_refusal
from .unix import SERVICE, run_as_service

pytestmark = pytest.mark.needs(tools.REAL_ROOT)
STRANGER = 47099
# Tries each way to connect that Linux has, on each port, and prints what works.
TASK = """
import socket, sys
for name, port in zip(("own", "neighbour", "files"), sys.argv[1:]):
    address = ("127.0.0.1", int(port))
    for way, attempt in (
        ("tcp", lambda: socket.socket().connect(address)),
        ("mapped", lambda: socket.socket(socket.AF_INET6).connect(("::ffff:127.0.0.1", int(port)))),
        ("multipath", lambda: socket.socket(proto=262).connect(address)),
        ("fast-open", lambda: socket.socket().sendto(b"x", socket.MSG_FASTOPEN, address)),
    ):
        try:
            attempt()
            print(name, way)
        except OSError:
            pass
"""


@pytest.fixture(scope="module")
def shared():
    def prepare(node):
        node.configure({"files.listen": node.address("webhdfs"), "jobs.slots": int(node.id == 1)})
        run_as_service(node)

    with ManualCluster(2, prepare=prepare) as cluster:
        yield cluster


def request_as(uid, cluster, method, path):
    with cluster.admin.http() as client:
        os.seteuid(uid)
        try:
            client.connection.sock = socket.socket()
        finally:
            os.seteuid(0)
        client.connection.sock.connect((client.connection.host, client.connection.port))
        return client.request(method, path, None if method == "GET" else b"?")


@pytest.mark.parametrize("uid", [0, SERVICE, STRANGER])
def test_only_root_and_the_owner_get_beyond_the_status(shared, uid):
    for method, path, need in REQUESTS:
        reply = request_as(uid, shared, method, path)
        if "`quorate init` has made has users" not in reply.text:
            assert is_refusal(reply) != (uid != STRANGER or need in (NOTHING, USER) or "status" in need), (method, path)


@pytest.mark.needs(tools.Program("/usr/bin/python3", "python3"))
def test_a_task_cannot_reach_an_admin_port(shared, admin):
    own, neighbour = shared
    eventually(lambda: admin.webhdfs().put("/in", b"line\n"))
    (admin.home / "task.py").write_text(TASK)
    ports = f"{own.port('admin')} {neighbour.port('admin')} {own.port('webhdfs')}"
    admin.quorate(f"mr run --mapper '/usr/bin/python3 -S task.py {ports}' --reduces 0 --input /in --output /out")
    reached = admin.quorate("fs cat '/out/part-*'").splitlines()
    findings = [it["what"] for it in json.loads(admin.run(f"quorate doctor --json --config {own.config_file}").stdout)["findings"]]
    assert any(own.address("webhdfs") in it and "without authentication" in it for it in findings)
    has_gap = any("cannot keep tasks from the admin port" in it for it in findings)
    assert "files tcp" in reached and any(not it.startswith("files") for it in reached) == has_gap


def test_a_setting_trusts_everyone(shared):
    assert "admin_trusts_everyone" in request_as(STRANGER, shared, "GET", "/backup/records").text
    with ManualCluster(1, config={"admin_trusts_everyone": True}, prepare=run_as_service) as trusting:
        assert request_as(STRANGER, trusting, "GET", "/dashboard/znodes/").status == 200
