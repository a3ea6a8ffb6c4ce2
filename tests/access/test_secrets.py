"""No secret appears in any output, even with `QUORATE_LOG=trace`, and strangers at the members' port are turned away without harm.

A shared secret for the members and passwords in the configuration belong to set-ups by hand.
"""

import base64
import hmac
import os
import socket
import struct
from pathlib import Path

import pytest
from kazoo.exceptions import NoAuthError
from kazoo.security import make_digest_acl, make_digest_acl_credential

from tests.harness import MIB, QUORATE, Cluster, LocalCluster, ManualCluster, Refused, User, processes, run, wait_until
from tests.zookeeper.wire import four_letter_word

from .authority import certify, pair_at
from .members import PLAIN, WITH_SECRET, hello
from .probes import KEY, ask, wait_until_closed

SECRETS = {name: base64.b32encode(os.urandom(15)).decode().lower() for name in ("super", "sasl", "members", "bob", "data", "root", "wrong", "new")}
DIGESTS = {name: make_digest_acl_credential(name, SECRETS[name]) for name in ("super", "bob")}
PAGES = (
    "/status", "/cluster", "/metrics", "/health", "/dashboard/clients", "/dashboard/clients/all", "/dashboard/znodes/", "/dashboard/znodes/protected",
    "/dashboard/keys/0/", "/dashboard/watches/znodes/protected", "/dashboard/watches/keys/",
    "/commands/configuration", "/commands/connections", "/commands/environment", "/commands/monitor", "/commands/dump",
)
WORDS = ("conf", "cons", "dump", "envi", "mntr", "srvr", "stat", "wchs")


def log_everything(node):
    node.variables["QUORATE_LOG"] = "trace"


@pytest.fixture(scope="module")
def shared():
    def prepare(node):
        (node.dir / "members.secret").write_text(SECRETS["members"])
        log_everything(node)

    config = {"member_secret_file": "members.secret", "zookeeper.super_digest": DIGESTS["super"], "zookeeper.sasl_passwords.sam": SECRETS["sasl"]}
    with ManualCluster(config=config, prepare=prepare) as cluster:
        yield cluster


def leaks(text, *further):
    """The secrets that occur in a text, in any usual encoding."""
    content, *secrets = (it.encode() if isinstance(it, str) else it for it in (text, *SECRETS.values(), *DIGESTS.values(), *further))
    assert content, "there is nothing to search"
    forms = (form for it in secrets for form in (it, base64.b64encode(it).rstrip(b"="), it.hex().encode(), ", ".join(map(str, it)).encode()))
    return [form for form in forms if form in content]


def use_zookeeper_passwords(client, stranger):
    acl = [make_digest_acl("bob", SECRETS["bob"], all=True)]
    client.add_auth("digest", f"bob:{SECRETS['bob']}")
    client.create("/protected", SECRETS["data"].encode(), acl=acl)
    client.set_acls("/protected", acl)
    stranger.add_auth("digest", f"bob:{SECRETS['wrong']}")
    with pytest.raises(NoAuthError):
        stranger.get("/protected")
    stranger.add_auth("digest", f"super:{SECRETS['super']}")
    assert stranger.get("/protected")[0]


def use_etcd_passwords(admin):
    """Returns a token."""
    with admin.etcd() as etcd:
        etcd.call("auth/user/add", name="root", password=SECRETS["root"])
        etcd.call("auth/role/add", name="root")
        etcd.call("auth/user/grant", user="root", role="root")
        etcd.call("auth/enable")
        with pytest.raises(Refused, match="authentication failed"):
            etcd.call("auth/authenticate", name="root", password=SECRETS["wrong"])
        with pytest.raises(Refused, match="user name is empty"):
            etcd.call("auth/user/changepw", name="nobody", password=SECRETS["new"])
        token = etcd.call("auth/authenticate", name="root", password=SECRETS["root"])["token"]
        for shown, status in ((token, 200), (SECRETS["wrong"], 401)):
            reply = etcd.request("POST", "/v3/kv/range", KEY, {"Authorization": shown})
            assert reply.status == status and not leaks(reply.body, token)
    put = f"quorate kv --servers {admin.address('etcd', 2)} --json put x y 2>&1"
    assert not leaks(admin.shell(f"QUORATE_KV_USER=root:{SECRETS['root']} {put}"))
    assert not leaks(admin.fails(f"QUORATE_KV_USER=root:{SECRETS['wrong']} {put}", "authentication failed"))
    return token


def test_no_output_has_a_secret(shared, admin):
    assert leaks(base64.b64encode(SECRETS["bob"].encode()))
    with admin.zookeeper(1) as client, admin.zookeeper(1) as stranger:
        use_zookeeper_passwords(client, stranger)
        issued = use_etcd_passwords(admin), client.client_id[1]
        for verb in ("status --json", f"doctor --json --config {shared[1].config_file}", f"kv --servers {admin.address('etcd')} status"):
            assert not leaks(admin.run(f"quorate {verb} 2>&1").stdout, *issued), verb
        for node in shared:
            places = {path: admin.request("GET", path, at=node).body for path in PAGES} | {word: four_letter_word(admin, node, word) for word in WORDS}
            with admin.http(at=node) as connection, connection.send("GET", "/dashboard/stream") as stream:
                places["stream"] = b"".join(stream.readline() for _ in range(6))
            places |= {"log": node.log.path.read_bytes(), "ps": b"".join(Path(f"/proc/{pid}/cmdline").read_bytes() for pid in node.pids())}
            assert not [place for place, text in places.items() if leaks(text, *issued)], node
    assert "DEBUG" in shared[1].log.read()


def test_an_error_repeats_no_password(admin):
    for line in ('zookeeper.super_digest = "super:{}', "[zookeeper.sasl_passwords]\nsam = {}", 'zookeeper.sasl_passwords = "{}"', 'super_digest = "super:{}"'):
        (admin.home / "broken.toml").write_text(f"node = 1\n{line.format(SECRETS['sasl'])}\n")
        for verb in ("serve", "doctor", "up --dir data"):
            assert not leaks(admin.fails(f"quorate {verb} --config broken.toml", "line "))
    assert not leaks(run(QUORATE, "import", "zookeeper", "--live", admin.address("zookeeper"), "--auth", SECRETS["bob"], code=64, cwd=admin.home).stderr)


def test_up_lets_only_the_owner_read_its_copy_of_the_configuration():
    with LocalCluster(config={"zookeeper.sasl_passwords.sam": SECRETS["sasl"]}) as cluster:
        assert [node.config_file.stat().st_mode & 0o077 for node in cluster] == [0, 0, 0]


def check_refusals(cluster, reason, attempt):
    """However often a stranger comes, the log gives the reason once, memory stays bounded, and a client notices nothing."""
    node = cluster[1]
    assert reason not in node.log.read()
    with cluster.admin.zookeeper(node) as client:
        resident = processes.memory_bytes(node.pid)
        for _ in range(40):
            attempt()
        wait_until(reason, lambda: reason in node.log.read())
        client.create("/alive", sequence=True)
    assert node.log.read().count(reason) == 1
    assert processes.memory_bytes(node.pid) - resident < 100 * MIB


def send_until_closed(connection, data):
    ask(connection, data)
    wait_until_closed(connection)


def proof(connection, sender, secret):
    greeting = hello(WITH_SECRET, sender) + os.urandom(32)
    connection.sendall(greeting)
    return hmac.digest(secret.encode(), b"\x01" + greeting + connection.recv(64, socket.MSG_WAITALL)[:32], "sha256")


STRANGERS = {
    "does not speak our protocol": lambda *_: os.urandom(100),
    "speaks version": lambda *_: b"QRTM" + b"\xff" * 4 * MIB,
    "it has no `member_secret_file`": lambda _, sender: hello(PLAIN, sender),
    "its `member_secret_file` is a different one": lambda connection, sender: proof(connection, sender, SECRETS["wrong"]),
    "length is out of range": lambda connection, sender: proof(connection, sender, SECRETS["members"]) + struct.pack(">II", 0xFFFFFFFF, 0) + b"x" * 100_000,
}


@pytest.mark.parametrize("reason", STRANGERS)
def test_a_stranger_is_refused_and_logged_once(shared, reason):
    def attempt():
        connection = shared.admin.socket("member", 1)
        send_until_closed(connection, STRANGERS[reason](connection, shared[2]))

    check_refusals(shared, reason, attempt)
    assert not leaks(shared[1].log.read())


def test_a_stranger_with_a_certificate_is_refused_and_logged_once(tmp_path):
    def attempt(certificate):
        send_until_closed(User(ca=tls / "members-ca.pem", certificate=certificate).socket("member", node), hello(PLAIN, node, cluster=0xA11E))

    certify(tmp_path, 1)
    with Cluster(1, prepare=log_everything) as cluster:
        node, tls = cluster[1], cluster[1].dir / "tls"
        check_refusals(cluster, "TLS failed", lambda: pytest.raises(Refused, attempt, pair_at(tmp_path / "n1-member")))
        check_refusals(cluster, "it belongs to another cluster (a11e)", lambda: attempt((tls / "member.pem", tls / "node.key")))
        keys = [file.read_text().splitlines()[2] for file in node.dir.rglob("*.key") if "PRIVATE KEY" in file.read_text()]
        assert keys and not leaks(node.log.read(), *keys, cluster.admin.token, cluster.admin.s3_key[1])
