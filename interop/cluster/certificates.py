"""TLS on every port, on real processes: who is a stranger, and certificates that are renewed while the cluster serves.

    certificates.py --quorate target/release/quorate

`quorate certs` makes the authorities and the certificates. Strangers of every kind come to the members' port, and clients without a
certificate to the others: all are refused, and the cluster goes on. Administrators are asked who they are, and do what their role lets them. Then every certificate is renewed under writes, without a restart: new
connections see the new ones, members meet with them, no session is lost. A damaged file changes nothing, and the metrics say so. Ends with
`N passed, M failed`.
"""

import argparse
import logging
import os
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

from kazoo.exceptions import KazooException

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
from cluster import Record, wait_until
from kazoo_basics import close, connect
from nodes import ETCD, MEMBER, METRICS, Nodes, ZOOKEEPER_TLS

KEYS = """
metrics = "{metrics}"
[member_tls]
certificate = "certs/n{i}-member.pem"
key = "certs/n{i}-member.key"
ca = "certs/members-ca.pem"
[client_tls]
certificate = "certs/n{i}.pem"
key = "certs/n{i}.key"
ca = "certs/ca.pem"
[etcd_tls]
certificate = "certs/n{i}.pem"
key = "certs/n{i}.key"
ca = "certs/ca.pem"
[admin_tls]
certificate = "certs/n{i}.pem"
key = "certs/n{i}.key"
ca = "certs/ca.pem"
[metrics_tls]
certificate = "certs/n{i}.pem"
key = "certs/n{i}.key"
ca = "certs/ca.pem"
[admin_access]
tokens = "certs/admins.tokens"
admins = ["CN=root,O=Quorate"]
"""


class Secured(Nodes):
    def __init__(self, binary):
        super().__init__(binary, keys=KEYS,
                         per_member=lambda i: 'zookeeper_tls = "%s"\n' % self.address(ZOOKEEPER_TLS, i))

    def certify(self):
        self.quorate("certs", "--dir", self.file(""), "--hosts", "127.0.0.1,127.0.0.1,127.0.0.1", "--clients", "app,root")

    def token(self, role, name):
        """A new one for somebody; its hash goes into the nodes' file."""
        return self.quorate("token", "--role", role, "--name", name, "--file", self.file("admins.tokens")).strip()

    def ask(self, i, path, own="app", token=None, method="GET"):
        """Asks the administrators' port; the status and the body."""
        context = ssl.create_default_context(cafile=self.file("ca.pem"))
        context.load_cert_chain(self.file(own + ".pem"), self.file(own + ".key"))
        request = urllib.request.Request("https://%s%s" % (self.admin(i), path), method=method)
        if token:
            request.add_header("Authorization", "Bearer " + token)
        try:
            with urllib.request.urlopen(request, timeout=30, context=context) as answer:
                return answer.status, answer.read()
        except urllib.error.HTTPError as error:
            return error.code, error.read()

    def file(self, name):
        return os.path.join(self.dir, "certs", name)

    def shake_hands(self, address, own=None, ca="ca.pem", say=b"", timeout=5):
        """The server's certificate, after one answer to what was said; an error if the server closes."""
        context = ssl.create_default_context(cafile=self.file(ca))
        context.check_hostname = False
        if own:
            context.load_cert_chain(self.file(own + ".pem"), self.file(own + ".key"))
        host, port = address.rsplit(":", 1)
        with socket.create_connection((host, int(port)), timeout=timeout) as plain:
            with context.wrap_socket(plain, server_hostname=host) as secured:
                certificate = secured.getpeercert(binary_form=True)
                secured.sendall(say)
                if say and not secured.recv(4096):
                    raise ConnectionError("closed without an answer")
                return certificate

    def metric(self, i, name):
        status, body = self.ask(i, "/metrics", own="root")
        assert status == 200, body
        lines = body.decode().splitlines()
        return {line.split('table="')[1].split('"')[0]: float(line.split()[-1]) for line in lines if line.startswith(name + "{")}


class Writes(threading.Thread):
    """One session that writes all the time, at the servers' plain ports."""

    def __init__(self, hosts):
        super().__init__(daemon=True)
        self.client = connect(",".join(hosts), timeout=20.0)
        self.session = self.client.client_id[0]
        self.client.create("/beat", b"")
        self.done, self.failed, self.stopped = 0, 0, False

    def run(self):
        while not self.stopped:
            try:
                self.client.set("/beat", b"x")
                self.done += 1
            except KazooException:
                self.failed += 1
            time.sleep(0.005)

    def goes_on(self):
        before = self.done
        wait_until("further writes", lambda: self.done > before + 20, 20)
        assert self.client.client_id[0] == self.session, "the session was replaced"
        return "%d writes, %d of unknown outcome" % (self.done, self.failed)


HEALTH = b"GET /health HTTP/1.1\r\nHost: localhost\r\n\r\n"
SCRAPE = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n"
RUOK, PREFACE = b"ruok", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"


def ports(nodes, i):
    """Each port with TLS, whose certificate it shows, who may come, and what gets an answer there."""
    return [
        (nodes.address(ZOOKEEPER_TLS, i), "n%d" % i, "app", "ca.pem", RUOK),
        (nodes.address(ETCD, i), "n%d" % i, "app", "ca.pem", PREFACE),
        (nodes.admin(i), "n%d" % i, "app", "ca.pem", HEALTH),
        (nodes.address(METRICS, i), "n%d" % i, "app", "ca.pem", SCRAPE),
        (nodes.address(MEMBER, i), "n%d-member" % i, "n%d-member" % (i % 3 + 1), "members-ca.pem", b""),
    ]


def shown(nodes, name):
    with open(nodes.file(name + ".pem")) as f:
        return ssl.PEM_cert_to_DER_cert(f.read().split("-----END CERTIFICATE-----")[0] + "-----END CERTIFICATE-----\n")


def known_are_served(nodes):
    for i in nodes.ids:
        for address, name, own, ca, say in ports(nodes, i):
            assert nodes.shake_hands(address, own, ca, say) == shown(nodes, name), "%s at %s" % (name, address)


def refused(run, *arguments):
    try:
        run(*arguments)
    except (OSError, ssl.SSLError):
        return
    raise AssertionError("was let in: %s" % (arguments,))


def strangers_are_refused(nodes, writes):
    for i in nodes.ids:
        for address, _, own, ca, say in ports(nodes, i):
            refused(nodes.shake_hands, address, None, ca, say or b"x" * 100)
        member = nodes.address(MEMBER, i)
        # A client of the cluster is no member of it, and whoever may dial must still say who it is.
        refused(nodes.shake_hands, member, "app", "members-ca.pem", b"x" * 100)
        refused(nodes.shake_hands, member, "n1-member", "members-ca.pem", b"x" * 100)
        for garbage in (b"QRTM" + bytes(36), b"\xff" * 5000, b"GET / HTTP/1.1\r\n\r\n"):
            with socket.create_connection(tuple(member.rsplit(":", 1)), timeout=5) as s:
                try:
                    s.sendall(garbage)
                    s.settimeout(10)
                    while s.recv(4096):
                        pass  # an alert, and the end
                except ConnectionError:
                    pass
    return writes.goes_on()


def administrators_are_known(nodes, tokens):
    """What each role may, by token and by certificate; and a token that is taken back."""
    viewer, admin = tokens["viewer"], tokens["admin"]
    asked = [("GET", "/health"), ("GET", "/status"), ("GET", "/"), ("GET", "/backup"), ("POST", "/commands/snapshot")]
    for what, expected in (({}, [200, 401, 401, 401, 401]), ({"token": viewer}, [200, 200, 200, 403, 403]), ({"token": viewer[:-1]}, [200, 401, 401, 401, 401]),
                           ({"token": admin}, [200] * 5), ({"own": "root"}, [200] * 5)):
        got = [nodes.ask(1, path, method=method, **what)[0] for method, path in asked]
        assert got == expected, "%s: %s" % (what, got)
    saved = nodes.quorate("backup", "--admin", nodes.admin(2), "--to", os.path.join(nodes.dir, "saved"))
    # To who speaks no TLS a node is closed, not down.
    stranger = {key: value for key, value in os.environ.items() if not key.startswith("QUORATE_ADMIN_")}
    status = subprocess.run([nodes.binary, "status", "--servers", nodes.admin(1)], env=stranger, capture_output=True, text=True, timeout=30)
    assert status.returncode == 1 and "closed" in status.stdout, status
    # What the nodes know and tell is not enough to ask them.
    with open(nodes.file("admins.tokens")) as f:
        lines = f.readlines()
    told = "".join(lines) + "".join(nodes.log(i) for i in nodes.ids)
    assert viewer not in told and admin not in told, "a token is told"
    with open(nodes.file("admins.tokens"), "w") as f:
        f.writelines(line for line in lines if " grafana " not in line)
    assert nodes.ask(1, "/status", token=viewer)[0] == 401, "its line is gone"
    assert nodes.ask(1, "/status", token=admin)[0] == 200
    return saved.strip()


def own_clients_come_in(nodes):
    """`quorate kv`, `member` and `zk` at ports that speak TLS and nothing else; where they cannot come in they say what is missing."""
    etcd, zookeeper = (",".join(nodes.address(base, i) for i in nodes.ids) for base in (ETCD, ZOOKEEPER_TLS))
    kv, zk = ("kv", "--servers", etcd, "--tls"), ("zk", "--servers", zookeeper, "--tls")
    nodes.quorate(*kv, "put", "tls", "by us")
    assert "by us" in nodes.quorate("kv", "--servers", "https://" + nodes.address(ETCD, 2), "get", "tls")
    assert nodes.quorate(*kv, "status").count("revision") == 3
    assert len(nodes.quorate("member", "--servers", etcd, "--tls", "list").splitlines()) == 3
    nodes.quorate(*zk, "create", "/tls", "by us")
    assert "by us" in nodes.quorate(*zk, "get", "/tls")
    nodes.quorate(*zk, "lock", "/locks/tls", "--", "true")
    for plain in (("kv", "--servers", etcd, "--timeout", "3", "get", "tls"), ("zk", "--servers", zookeeper, "get", "/tls")):
        done = subprocess.run([nodes.binary, *plain], capture_output=True, text=True, timeout=60)
        assert done.returncode == 69 and "--tls" in done.stderr, done
    # Without an authority nobody is trusted.
    stranger = {key: value for key, value in os.environ.items() if not key.startswith("QUORATE_ADMIN_")}
    done = subprocess.run([nodes.binary, *kv, "get", "tls"], env=stranger, capture_output=True, text=True, timeout=60)
    assert done.returncode == 64 and "QUORATE_ADMIN_CA" in done.stderr, done


def loads_and_checks_come_in(nodes):
    """`quorate bench` and `verify`, a second of each, at the same ports."""
    second = ("--seconds", "1", "--json")
    for bench, api, base, failover in (("zk", "zookeeper", ZOOKEEPER_TLS, ()), ("kv", "etcd", ETCD, ("--kv",))):
        reach = ("--servers", ",".join(nodes.address(base, i) for i in nodes.ids), "--tls")
        nodes.quorate("bench", bench, *reach, "--clients", "4", "--warmup", "0", "--size", "20000", *second)
        nodes.quorate("bench", "create", bench, *reach, "--count", "200", "--json")
        nodes.quorate("bench", "failover", *failover, *reach, *second)
        nodes.quorate("verify", "--api", api, *reach, *second, timeout=120)
    zookeeper = ("--servers", nodes.address(ZOOKEEPER_TLS, 1), "--tls")
    nodes.quorate("bench", "zk", *zookeeper, "--clients", "1", "--warmup", "0", "--reads", "100", "--size", "3", *second)
    assert nodes.quorate("zk", *zookeeper, "get", "/quorate-bench/k0").strip() == "xxx", "a run of reads kept the earlier size"
    nodes.quorate("bench", "watch", *reach, "--watchers", "20", "--connections", "3", *second)


def distrust_is_told_at_once(nodes):
    """With the authority of somebody else, or with nothing to show, no client of ZooKeeper's protocol tries on: it says what to mend."""
    servers = ",".join(nodes.address(ZOOKEEPER_TLS, i) for i in nodes.ids)
    reach = ("--servers", servers, "--tls")
    lock = ("zk", *reach, "lock", "/locks/tls", "--", "true")
    deceived = {**os.environ, "QUORATE_ADMIN_CA": nodes.file("members-ca.pem")}
    unnamed = {key: value for key, value in os.environ.items() if key not in ("QUORATE_ADMIN_CERTIFICATE", "QUORATE_ADMIN_KEY")}
    verbs = [lock, ("zk", *reach, "get", "/tls"), ("import", "zookeeper", "--live", servers, "--tls"), ("verify", *reach),
             ("bench", "zk", *reach), ("bench", "failover", *reach)]
    for environment, verb in [(deceived, verb) for verb in verbs] + [(unnamed, lock)]:
        began = time.monotonic()
        done = subprocess.run([nodes.binary, *verb], env=environment, capture_output=True, text=True, timeout=60)
        took = time.monotonic() - began
        assert done.returncode == 69 and "set QUORATE_ADMIN_CA to" in done.stderr and took < 8, (took, done)


def renew(nodes, writes):
    """Every certificate, while the cluster serves."""
    pids = [nodes.pid(i) for i in nodes.ids]
    before = {name: shown(nodes, name) for i in nodes.ids for _, name, *_ in ports(nodes, i)}
    for name in before:
        os.remove(nodes.file(name + ".pem"))
        os.remove(nodes.file(name + ".key"))
    nodes.certify()
    assert all(shown(nodes, name) != old for name, old in before.items())
    for i in nodes.ids:
        wait_until("the new certificates of node %d" % i, lambda: all(
            nodes.shake_hands(address, own, ca, say) == shown(nodes, name)
            for address, name, own, ca, say in ports(nodes, i)), 30, 0.5)
    assert pids == [nodes.pid(i) for i in nodes.ids]
    return writes.goes_on()


def members_meet_with_the_new_ones(nodes, writes):
    """A node that comes back dials, and is dialled, with what there is now."""
    victim = next(i for i in nodes.ids if i != nodes.leader())
    nodes.kill(victim)
    nodes.start(victim)
    nodes.wait_serving([victim])
    return writes.goes_on()


def damaged_files_change_nothing(nodes, writes):
    path = nodes.file("n1.pem")
    with open(path) as f:
        good = f.read()
    address, name, own, ca, say = ports(nodes, 1)[0]
    certificate = shown(nodes, name)
    with open(path, "w") as f:
        f.write("-----BEGIN CERTIFICATE-----\nno\n-----END CERTIFICATE-----\n")
    refused_metric = lambda: nodes.metric(1, "quorate_certificate_refused")
    wait_until("the metrics telling of it", lambda: refused_metric() == {"member_tls": 0, "client_tls": 1, "etcd_tls": 1, "admin_tls": 1, "metrics_tls": 1}, 30, 0.3)
    assert "the old ones stay in use" in nodes.log(1)
    status = {entry["table"]: entry for entry in nodes.status(1)["certificates"]}
    assert "n1.pem" in status["client_tls"]["refused"], status
    assert nodes.shake_hands(address, own, ca, say) == certificate
    with open(path, "w") as f:
        f.write(good)
    nodes.signal(1, 1)  # SIGHUP: at once
    wait_until("the metrics telling that it is well", lambda: not any(refused_metric().values()), 30, 0.1)
    expires = nodes.metric(1, "quorate_certificate_expiry_seconds")
    assert all(800 < (at - time.time()) / 86400 < 830 for at in expires.values()) and len(expires) == 5, expires
    return writes.goes_on()


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", required=True)
    args = parser.parse_args()
    logging.getLogger("kazoo.client").setLevel(logging.CRITICAL)
    record = Record()
    nodes = Secured(args.quorate)
    nodes.certify()
    tokens = {"viewer": nodes.token("viewer", "grafana"), "admin": nodes.token("admin", "alice")}
    with open(nodes.file("alice.token"), "w") as f:
        f.write(tokens["admin"])
    for name, file in (("CA", "ca.pem"), ("CERTIFICATE", "app.pem"), ("KEY", "app.key"), ("TOKEN_FILE", "alice.token")):
        os.environ["QUORATE_ADMIN_" + name] = nodes.file(file)
    with nodes:
        nodes.start_all()
        writes = Writes(nodes.hosts)
        writes.start()
        record.case("who has a certificate is served on every port", known_are_served, nodes)
        record.case("strangers are refused, and the cluster goes on", strangers_are_refused, nodes, writes)
        record.case("administrators are asked who they are", administrators_are_known, nodes, tokens)
        record.case("our own clients speak TLS", own_clients_come_in, nodes)
        record.case("so do loads and checks", loads_and_checks_come_in, nodes)
        record.case("certificates that are not accepted are told at once", distrust_is_told_at_once, nodes)
        record.case("all certificates are renewed under writes", renew, nodes, writes)
        record.case("members meet with the new ones", members_meet_with_the_new_ones, nodes, writes)
        record.case("damaged files change nothing", damaged_files_change_nothing, nodes, writes)
        writes.stopped = True
        writes.join()
        close(writes.client)
    return record.close()


if __name__ == "__main__":
    sys.exit(main())
