"""What must never be told, and who must never be let in.

    security.py --quorate target/release/quorate

Clients use passwords, tokens and lists of every kind on nodes that log all that they can (`QUORATE_LOG=trace`); then no secret is in any log,
metric, status, four-letter word, page, command line or error, in whatever encoding. And strangers come to the members' port: with garbage, a wrong
secret, another cluster's certificate, absurd frames. They are refused, told of once, in words, and hurt nobody. Ends with `N passed, M failed`.
"""

import argparse
import base64
import glob
import hashlib
import hmac
import json
import os
import socket
import ssl
import struct
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))
import namespaces
from cluster import QuorateCluster, Record, four_letter_word, wait_until
from etcd_kill import Gateway, b64
from kazoo import exceptions as zke
from kazoo.security import make_digest_acl
from kazoo_basics import close, connect, raises
from nodes import MEMBER, Nodes

TRIES = 40
GROWTH_MAX_BYTES = 100 << 20
PAGES = (
    "/status", "/cluster", "/metrics", "/health", "/dashboard/clients", "/dashboard/clients/all", "/dashboard/znodes/", "/dashboard/znodes/protected",
    "/dashboard/keys/0/", "/dashboard/watches/znodes/protected", "/dashboard/watches/keys/",
    "/commands/configuration", "/commands/connections", "/commands/environment", "/commands/monitor", "/commands/dump",
)
WORDS = ("conf", "cons", "dump", "envi", "mntr", "srvr", "stat", "wchs")


class Secrets:
    """What is secret, by name; looked for in whatever a program might make of it."""

    def __init__(self):
        self.known = {}

    def new(self, name):
        return self.keep(name, base64.b32encode(os.urandom(15)).decode().lower())

    def keep(self, name, secret):
        raw = secret.encode() if isinstance(secret, str) else secret
        numbers = ", ".join(map(str, raw)).encode()
        self.known[name] = [raw, base64.b64encode(raw).rstrip(b"="), raw.hex().encode(), numbers]
        return secret

    def look_into(self, places):
        """`places`: texts by name."""
        found = [(secret, place) for place, text in places.items() for secret, forms in self.known.items() if any(f in text for f in forms)]
        assert not found, "secrets were told: %s" % found
        return "%d secrets, %d places, %d KiB" % (len(self.known), len(places), sum(map(len, places.values())) >> 10)


def digest(user, password):
    return "%s:%s" % (user, base64.b64encode(hashlib.sha1(("%s:%s" % (user, password)).encode()).digest()).decode())


def closed_nodes(binary, secrets):
    """Nodes that know passwords and a common secret, and log everything."""
    super_digest = digest("super", secrets.new("the superuser's password"))
    keys = 'member_secret_file = "members.secret"\nsuper_digest = %s\nsasl_passwords = { sam = %s }\n' % (
        json.dumps(secrets.keep("the superuser's digest", super_digest)), json.dumps(secrets.new("a SASL password")))
    nodes = Nodes(binary, keys=keys)
    with open(os.path.join(nodes.dir, "members.secret"), "w") as f:
        f.write(secrets.new("the members' secret"))
    nodes.environments = {i: {"QUORATE_LOG": "trace"} for i in nodes.ids}
    return nodes


def zookeeper_clients(nodes, secrets):
    bob = "bob:" + secrets.new("a user's password")
    secrets.keep("a digest in a list", digest(*bob.split(":")))
    client, stranger = connect(nodes.hosts), connect(nodes.hosts)
    secrets.keep("a session's password", client.client_id[1])
    client.add_auth("digest", bob)
    client.create("/protected", secrets.new("data of a protected znode").encode(), acl=[make_digest_acl(*bob.split(":"), all=True)])
    client.set_acls("/protected", [make_digest_acl(*bob.split(":"), all=True)])
    stranger.add_auth("digest", "bob:" + secrets.new("a wrong password"))
    raises(zke.NoAuthError, stranger.get, "/protected")
    stranger.add_auth("digest", "super:%s" % secrets.known["the superuser's password"][0].decode())
    assert stranger.get("/protected")[0]
    close(stranger)
    return client


def etcd_clients(nodes, secrets):
    password, other = secrets.new("an etcd user's password"), secrets.new("a wrong etcd password")
    gateway = Gateway(nodes.etcd(1))
    gateway.call("/v3/auth/user/add", {"name": "root", "password": password})
    gateway.call("/v3/auth/role/add", {"name": "root"})
    gateway.call("/v3/auth/user/grant", {"user": "root", "role": "root"})
    gateway.call("/v3/auth/enable", {})
    raises(OSError, gateway.call, "/v3/auth/authenticate", {"name": "root", "password": other})
    gateway = Gateway(nodes.etcd(1))
    token = secrets.keep("a token", gateway.call("/v3/auth/authenticate", {"name": "root", "password": password})["token"])
    for shown in (token, secrets.new("a wrong token")):
        body = json.dumps({"key": b64("x")})
        gateway.connection.request("POST", "/v3/kv/range", body, {"Content-Type": "application/json", "Authorization": shown})
        answer = gateway.connection.getresponse()
        secrets.look_into({"an answer": answer.read()})
        assert (answer.status == 200) == (shown == token), answer.status
    command = [nodes.binary, "kv", "--servers", nodes.etcd(2), "--json", "--timeout", "3"]
    for user, status in ((password, 0), (other, None)):
        done = subprocess.run([*command, "put", "x", "y"], env={**os.environ, "QUORATE_KV_USER": "root:" + user}, capture_output=True)
        secrets.look_into({"quorate kv": done.stdout + done.stderr})
        assert (done.returncode == 0) == (status == 0), done
    raises(OSError, gateway.call, "/v3/auth/user/changepw", {"name": "nobody", "password": secrets.new("a new password")})


def page(nodes, i, path):
    request = urllib.request.Request("http://%s%s" % (nodes.admin(i), path))
    try:
        with urllib.request.urlopen(request, timeout=10) as answer:
            return answer.read()
    except urllib.error.HTTPError as refused:
        return refused.read()


def stream(nodes, i):
    """What an open page is told at first."""
    with urllib.request.urlopen("http://%s/dashboard/stream" % nodes.admin(i), timeout=10) as answer:
        return b"".join(answer.readline() for _ in range(6))


def nothing_is_told(nodes, secrets):
    places = {"log of n%d" % i: nodes.log(i).encode() for i in nodes.ids}
    assert any(b"DEBUG" in text for text in places.values()), "the nodes do not log everything"
    for i in nodes.ids:
        places.update({"n%d%s" % (i, path): page(nodes, i, path) for path in PAGES})
        places.update({"n%d %s" % (i, word): four_letter_word(nodes.host(i), word.encode()) for word in WORDS})
        places["n%d's stream" % i] = stream(nodes, i)
    for verb in (["status", "--json", "--servers", nodes.admin(1)], ["doctor", "--json", "--config", nodes.config(1)], ["kv", "--servers", nodes.etcd(1), "status"]):
        done = subprocess.run([nodes.binary, *verb], capture_output=True, timeout=60)
        places["quorate " + verb[0]] = done.stdout + done.stderr
    places["ps"] = b"\n".join(open(file, "rb").read() for file in glob.glob("/proc/[0-9]*/cmdline"))
    raises(AssertionError, secrets.look_into, {"a leak": base64.b64encode(secrets.known["a token"][0])})
    assert all(places.values()), "nothing to look into: %s" % [name for name, text in places.items() if not text]
    return secrets.look_into(places)


def mistakes_repeat_no_password(nodes, secrets):
    """A configuration that does not read, and arguments that do not."""
    password, places = secrets.new("a password in a broken line"), {}
    for n, line in enumerate(('super_digest = "super:%s', "[sasl_passwords]\nsam = %s", 'sasl_passwords = "%s"')):
        file = os.path.join(nodes.dir, "broken%d.toml" % n)
        with open(file, "w") as f:
            f.write("node = 1\n%s\n" % (line % password))
        for verb in (["serve"], ["doctor"], ["up", "--dir", file + ".d"]):
            done = subprocess.run([nodes.binary, *verb, "--config", file], capture_output=True, timeout=30)
            assert done.returncode != 0 and b"line " in done.stdout + done.stderr, done
            places["%s with %s" % (verb[0], line)] = done.stdout + done.stderr
    live = ["import", "zookeeper", "--live", nodes.host(1), "--auth", password]
    places["import"] = subprocess.run([nodes.binary, *live], capture_output=True, timeout=30).stderr
    return secrets.look_into(places)


def copies_are_for_their_owner(binary, secrets):
    """`quorate up` keeps what it was given beside each node's data."""
    config = os.path.join(tempfile.mkdtemp(), "config.toml")
    with open(config, "w") as f:
        f.write("sasl_passwords = { sam = %s }\n" % json.dumps(secrets.new("a password for `up`")))
    with QuorateCluster(binary, config=config) as cluster:
        for i in cluster.ids:
            mode = os.stat(os.path.join(cluster.data, "n%d" % i, "serve.toml")).st_mode
            assert mode & 0o077 == 0, "others may read it: %o" % mode


class Knocking:
    """Connections to a member's port, by somebody who knows how members talk."""

    def __init__(self, nodes, to=1):
        self.nodes, self.to = nodes, to
        host, port = nodes.address(MEMBER, to).rsplit(":", 1)
        self.address = (host, int(port))

    def identity(self, i):
        with open(os.path.join(self.nodes.directory(i), "identity.json")) as f:
            return json.load(f)

    def hello(self, version, i=2, cluster=None):
        own = self.identity(i)
        return b"QRTM" + struct.pack(">IQQQQ", version, cluster or own["cluster"], own["node"], own["incarnation"], self.to)

    def until_closed(self, channel):
        try:
            channel.settimeout(15)
            while channel.recv(65536):
                pass
        except (ConnectionError, ssl.SSLError):
            pass

    def say(self, *words):
        with socket.create_connection(self.address, timeout=10) as channel:
            try:
                for word in words:
                    channel.sendall(word)
            except ConnectionError:
                return
            self.until_closed(channel)

    def prove(self, secret, then=b""):
        """Talks as member 2 would, with this secret."""
        with socket.create_connection(self.address, timeout=10) as channel:
            hello, own = self.hello(2), os.urandom(32)
            channel.sendall(hello + own)
            theirs = channel.recv(64, socket.MSG_WAITALL)[:32]
            channel.sendall(hmac.digest(secret, b"\x01" + hello + own + theirs, "sha256") + then)
            self.until_closed(channel)


def resident_bytes(nodes, i):
    with open("/proc/%d/status" % nodes.pid(i)) as f:
        return next(int(line.split()[1]) << 10 for line in f if line.startswith("VmRSS"))


def refused_once_told(nodes, client, words, knock):
    """Whoever comes again and again is refused each time; the log has it once, with the reason, and clients notice nothing."""
    before, resident = nodes.log(1).count(words), resident_bytes(nodes, 1)
    assert before == 0, "it was told before"
    for _ in range(TRIES):
        knock()
    wait_until("a line in the log: %s" % words, lambda: words in nodes.log(1), 20)
    client.set("/beat", b"x")
    told, grown = nodes.log(1).count(words), resident_bytes(nodes, 1) - resident
    assert told == 1, "told %d times" % told
    assert grown < GROWTH_MAX_BYTES, "%d MiB more are resident" % (grown >> 20)
    return "%d came, %d KiB more resident" % (TRIES, grown >> 10)


def strangers(nodes, client, secrets, record):
    knocking = Knocking(nodes)
    secret = secrets.known["the members' secret"][0]
    huge = struct.pack(">II", 0xFFFFFFFF, 0) + b"x" * 100_000
    for what, words, knock in (
        ("garbage", "does not speak our protocol", lambda: knocking.say(os.urandom(100))),
        ("megabytes of garbage", "speaks version", lambda: knocking.say(b"QRTM" + b"\xff" * (4 << 20))),
        ("no secret", "it has no `member_secret_file`", lambda: knocking.say(knocking.hello(1))),
        ("a wrong secret", "its `member_secret_file` is a different one", lambda: knocking.prove(b"something else entirely")),
        ("the secret, and a frame of 4 GiB", "length is out of range", lambda: knocking.prove(secret, huge)),
    ):
        record.case("strangers: %s" % what, refused_once_told, nodes, client, words, knock)


CERTIFICATES = """
[member_tls]
certificate = "certs/n{i}-member.pem"
key = "certs/n{i}-member.key"
ca = "certs/members-ca.pem"
"""


def certified(nodes, secrets, record):
    """A cluster that knows its members by certificates."""
    nodes.quorate("certs", "--dir", os.path.join(nodes.dir, "certs"), "--hosts", "127.0.0.1,127.0.0.1")
    nodes.quorate("certs", "--dir", os.path.join(nodes.dir, "others"), "--hosts", "127.0.0.1")
    for file in glob.glob(os.path.join(nodes.dir, "certs", "*.key")):
        with open(file) as f:
            secrets.keep("the key " + os.path.basename(file), f.read().splitlines()[2])
    nodes.start_all()
    client, knocking = connect(nodes.hosts), Knocking(nodes)
    client.create("/beat")

    def show(directory, word):
        context = ssl.create_default_context(cafile=os.path.join(nodes.dir, "certs", "members-ca.pem"))
        context.check_hostname = False
        own = os.path.join(nodes.dir, directory, "n1-member")
        context.load_cert_chain(own + ".pem", own + ".key")
        with socket.create_connection(knocking.address, timeout=10) as plain:
            try:
                with context.wrap_socket(plain, server_hostname="127.0.0.1") as channel:
                    channel.sendall(word)
                    knocking.until_closed(channel)
            except (ConnectionError, ssl.SSLError):
                pass

    alien = knocking.hello(1, i=1, cluster=0xA11E)
    for what, words, knock in (
        ("another authority's certificate", "TLS failed", lambda: show("others", alien)),
        ("the right authority's, and another cluster", "it belongs to another cluster (a11e)", lambda: show("certs", alien)),
    ):
        record.case("strangers: %s" % what, refused_once_told, nodes, client, words, knock)
    record.case("secrets: no private key is in a log", secrets.look_into, {"log": nodes.log(1).encode()})
    close(client)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    args = parser.parse_args()
    record, secrets = Record(), Secrets()
    with closed_nodes(args.quorate, secrets) as nodes:
        nodes.start_all()
        client = zookeeper_clients(nodes, secrets)
        client.create("/beat")
        record.case("secrets: etcd's users and tokens", etcd_clients, nodes, secrets)
        strangers(nodes, client, secrets, record)
        record.case("secrets: nothing of them is told anywhere", nothing_is_told, nodes, secrets)
        record.case("secrets: mistakes repeat no password", mistakes_repeat_no_password, nodes, secrets)
        close(client)
    record.case("secrets: copies of a configuration are for their owner", copies_are_for_their_owner, args.quorate, secrets)
    with Nodes(args.quorate, ids=(1,), keys=CERTIFICATES) as nodes:
        nodes.environments = {1: {"QUORATE_LOG": "trace"}}
        certified(nodes, secrets, record)
    return record.close()


if __name__ == "__main__":
    namespaces.enter()
    sys.exit(main())
