"""A cluster of `quorate up` has no users, so it keeps other Unix users from its files and its ports."""

import os
import socket

import pytest

from tests.guests.replicas import MODULES, report_of
from tests.harness import PATIENCE_S, LocalCluster, eventually, tools

from .probes import CONNECT, ask, http_request

STRANGER = 47099
REQUESTS = {
    "zookeeper": CONNECT,
    "etcd": http_request("GET /version"),
    "redis": b"PING\r\n",
    "sentinel": b"PING\r\n",
    "webhdfs": http_request("GET /webhdfs/v1/?op=LISTSTATUS"),
    "s3": http_request("GET /"),
    "admin": http_request("GET /status"),
}


def connect_as(uid, port):
    os.seteuid(uid)
    try:
        connection = socket.socket()
    finally:
        os.seteuid(0)
    connection.settimeout(PATIENCE_S)
    connection.connect(("127.0.0.1", port))
    return connection


def answering(uid, node):
    found = set()
    for service, request in REQUESTS.items():
        with connect_as(uid, node.port(service)) as connection:
            if ask(connection, request):
                found.add(service)
    return found


def mode(path):
    return path.stat().st_mode & 0o777


@pytest.mark.needs(tools.REAL_ROOT)
def test_other_unix_users_see_only_the_status_until_a_flag_admits_them():
    with LocalCluster(1) as cluster:
        node = cluster[1]
        assert answering(0, node) == REQUESTS.keys()
        assert answering(STRANGER, node) == {"admin"}
        # With an instance, the node accepts Redis' clients, instead of its replica's process.
        cluster.quorate("redis create cache --maxmemory 16M")
        assert answering(STRANGER, node) == {"admin"}
        with connect_as(STRANGER, node.port("member")) as connection:
            assert not ask(connection)
        refusals = [line for line in node.log.read().splitlines() if "--trust-local-users" in line and f"uid={STRANGER}" in line]
        assert [sum(f"port={node.port(it)}" in line for line in refusals) for it in ("etcd", "member")] == [1, 1]
        for flag in ("--trust-local-users", "--listen 127.0.0.1"):
            cluster.down()
            cluster.flags = f"--nodes 1 {flag}"
            cluster.up()
            assert answering(STRANGER, node) == REQUESTS.keys()


@pytest.mark.needs(tools.REAL_ROOT, tools.GUESTS)
def test_a_guest_refuses_other_unix_users_until_a_flag_admits_them():
    def ping(uid):
        with connect_as(uid, 7100) as connection:
            return ask(connection, b"PING\r\n")

    def owner_is_served():
        assert (report_of(cluster[1], "kv") or {}).get("address")
        assert ping(0) == b"+PONG\r\n"

    with LocalCluster(1) as cluster:
        cluster.quorate(f"guest run kv {MODULES}/kv.wasm --port 7100")
        eventually(owner_is_served)
        assert ping(STRANGER) == b""
        assert f"--trust-local-users` admits all uid={STRANGER} port=7100" in cluster[1].log.read()
        cluster.down()
        cluster.flags = "--nodes 1 --trust-local-users"
        cluster.up()
        eventually(owner_is_served)
        assert ping(STRANGER) == b"+PONG\r\n"


def test_the_files_stay_private_and_a_damaged_key_is_not_replaced():
    with LocalCluster(1) as cluster:
        directory, keys = cluster.data_dir, cluster.data_dir / "s3.keys"
        assert [mode(it) for it in (directory, directory / "n1", keys, directory / "s3.env")] == [0o700, 0o700, 0o600, 0o600]
        announced, key = cluster.admin.s3_key, keys.read_text()
        cluster.down()
        keys.write_text("")
        cluster.admin.fails(f"quorate up --dir {directory} --nodes 1", "s3.keys holds no key", "delete it", code=74)
        keys.write_text(key)
        (directory / "n1").chmod(0o755)
        cluster.up()
        assert cluster.admin.s3_key == announced and mode(directory / "n1") == 0o700
        cluster.down()
        keys.unlink()
        cluster.up()
        assert cluster.admin.s3_key != announced and "S3 gets a new key" in cluster.log.read()
        assert cluster.admin.s3().list_buckets()["Buckets"] == []
