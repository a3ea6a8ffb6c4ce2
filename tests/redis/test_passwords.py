"""Password files and certificates that an operator sets up by hand. They apply only without users, so no cluster here is from `init`."""

import shutil
import signal
import socket
import ssl

import pytest

from tests.harness import QUORATE, LocalCluster, ManualCluster, User, expect_error, processes, run, step
from tests.harness.network import TEST_ADDRESS, Host

from .chains import KILLED, refusal, retry, wait_for_chain

TLS_ALERT = b"\x15\x03"


@pytest.fixture
def keys(tmp_path):
    run(QUORATE, "certs", "--dir", tmp_path / "keys")
    (tmp_path / "keys/password").write_bytes("\ufeffopen sesame\r\n".encode())
    return tmp_path / "keys"


def tls_table(keys, name="n1", **more):
    return {"certificate": f"{keys}/{name}.pem", "key": f"{keys}/{name}.key", **more}


def client_certificate(keys):
    return {"ssl_certfile": f"{keys}/client.pem", "ssl_keyfile": f"{keys}/client.key"}


def check_tls_and_password_are_needed(node, keys, **options):
    stranger = User(ca=keys / "ca.pem")
    assert "WRONGPASS" in refusal(stranger.redis(node, password="guess", **options).incr, "n")
    assert "NOAUTH" in refusal(stranger.redis(node, **options).incr, "n")
    with User().socket("redis", node) as plain:
        plain.sendall(b'AUTH "open sesame"\r\nINCR n\r\n')
        assert plain.recv(100).startswith(TLS_ALERT)


def check_certificate_is_needed(node, keys):
    with pytest.raises(ssl.SSLError, match="CERTIFICATE_REQUIRED"), User(ca=keys / "ca.pem").socket("redis", node) as stream:
        stream.recv(1)


def test_other_hosts_need_a_password():
    other = Host.create("10.77.0.1")
    with ManualCluster(1, config={"redis.listen": "0.0.0.0:6379"}) as cluster:
        cluster.cleanup.callback(other.remove)
        with other.enter():
            assert "DENIED" in refusal(User().redis(f"{TEST_ADDRESS}:6379").ping)
        with step("a local client is answered, even if it has closed its half"), User().socket("redis", "127.0.0.1:6379") as stream:
            stream.sendall(b"SET half 1\r\nGET half\r\n")
            stream.shutdown(socket.SHUT_WR)
            assert stream.makefile("rb").read() == b"+OK\r\n$1\r\n1\r\n"


def test_tls_and_the_password_are_enforced(keys):
    def prepare(node):
        node.configure({
            "redis.listen": node.address("redis"),
            "redis.password_file": keys / "password",
            "redis.tls": tls_table(keys, f"n{node.id}", client_certificate="none"),
            "member_tls": tls_table(keys, f"n{node.id}-member", ca=f"{keys}/members-ca.pem"),
        })

    with ManualCluster(prepare=prepare) as cluster:
        client, value = User(ca=keys / "ca.pem").redis(cluster[1], password="open sesame"), b"x" * 1_000_000
        assert client.set("secret", value) and client.get("secret") == value
        wait_for_chain(cluster)
        check_tls_and_password_are_needed(cluster[1], keys)


def test_tls_and_passwords_guard_a_gateway(keys):
    config = {"redis.password_file": keys / "password", "redis.tls": tls_table(keys, ca=f"{keys}/ca.pem", client_certificate="need")}
    with LocalCluster(workers=1, config=config) as cluster:
        gateway = cluster[4]
        client = User(ca=keys / "ca.pem").redis(gateway, password="open sesame", **client_certificate(keys))
        retry(client.dbsize)
        assert gateway not in wait_for_chain(cluster)
        check_tls_and_password_are_needed(gateway, keys, **client_certificate(keys))
        check_certificate_is_needed(gateway, keys)
        assert client.incr("n") == 1


def test_a_new_redis_process_gets_the_last_valid_certificates(keys, tmp_path):
    renewed = tmp_path / "renewed"
    run(QUORATE, "certs", "--dir", renewed)
    config = {"redis.tls": tls_table(keys, ca=f"{keys}/ca.pem")}
    with ManualCluster(1, config=config, prepare=lambda node: node.configure({"redis.listen": node.address("redis")})) as cluster:

        def process_id(authority):
            return retry(User(ca=authority / "ca.pem").redis(cluster[1], **client_certificate(keys)).info)["process_id"]

        pid = process_id(keys)
        check_certificate_is_needed(cluster[1], keys)
        for name in ("n1.pem", "n1.key"):
            shutil.copy(renewed / name, keys)
        cluster[1].signal(signal.SIGHUP)
        assert process_id(renewed) == pid
        (keys / "n1.key").write_text("half a key")
        expect_error(KILLED)
        processes.kill(pid)
        assert process_id(renewed) != pid
