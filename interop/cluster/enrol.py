"""Tests `quorate init`, `join`, `invite` and `authority` on hosts that have their own network namespaces.

    enrol.py --quorate target/release/quorate                  tokens, interrupted joins, an impostor, removal, a new authority
    enrol.py --quorate target/release/quorate --minutes 10     certificates that last a minute, and an outage that outlasts them
"""

import argparse
import base64
import http.server
import json
import os
import re
import shutil
import socket
import ssl
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, wait_until

BINARY = "/run/quorate"
ADMIN = Path("/run/1/admin")
PATIENCE = 120


class Hosts(namespaces.Network):
    """Host `i` keeps its node in /run/i."""

    def __init__(self):
        super().__init__([1, 2, 3, 4, 5])
        self.running, self.commands, self.folder = {}, {}, ADMIN

    def start(self, i, *words):
        """Runs `init` or `join` in the foreground. Without words, it repeats the host's last command."""
        self.commands[i] = words or self.commands[i]
        with self.at(i), open(f"/run/{i}.log", "a") as log:
            self.running[i] = subprocess.Popen([BINARY, *self.commands[i], "--dir", f"/run/{i}"], stdout=log, stderr=log)

    def kill(self, i):
        self.running[i].kill()
        self.running.pop(i).wait()

    def wipe(self, i):
        if i in self.running:
            self.kill(i)
        wait_until("an empty directory", lambda: shutil.rmtree(f"/run/{i}", ignore_errors=True) or not os.path.exists(f"/run/{i}"))
        Path(f"/run/{i}.log").write_text("")

    def prepare(self, i, *words):
        """Runs `init` or `join` without starting the node."""
        with self.at(i):
            return self.run(*words, "--dir", f"/run/{i}", "--no-start")

    def run(self, *words):
        files = {"CA": "ca.pem", "CERTIFICATE": "user.pem", "KEY": "user.key"}
        environment = {**os.environ, **{f"QUORATE_ADMIN_{name}": str(self.folder / file) for name, file in files.items()}}
        return subprocess.run([BINARY, *words], env=environment, check=False, capture_output=True, text=True, timeout=PATIENCE)

    def ask(self, *words):
        done = self.run(*words)
        assert done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done.stdout.strip()

    def manage(self, *words):
        return self.ask(*words, "--admin", self.admin(1))

    def admin(self, i):
        return f"{self.address(i)}:8080"

    def kv(self, i, *words):
        return self.run("kv", "--tls", "--servers", f"{self.address(i)}:2379", *words)

    def wait_for(self, voters, workers=()):
        """Waits until exactly these nodes are up, in these roles."""
        def has_them():
            done = self.run("status", "--via", self.admin(1), "--json")
            nodes = json.loads(done.stdout or "{}").get("nodes", [])
            roles = {**dict.fromkeys(voters, "voter"), **dict.fromkeys(workers, "worker")}
            return (done.returncode == 0 and {node["id"]: node.get("node_role") for node in nodes} == roles
                    and all(group["voters"] == list(voters) for node in nodes for group in node["groups"]))
        try:
            wait_until(f"voters {voters} and workers {workers}", has_them, PATIENCE, 0.5)
        except AssertionError:
            print(self.run("status", "--via", self.admin(1)), *(f"host {i}:\n{log(i)[-3000:]}" for i in self.running), sep="\n")
            raise


def log(i):
    return Path(f"/run/{i}.log").read_text()


def refused(done, cause):
    assert done.returncode == 1 and cause in done.stderr, (done.returncode, done.stdout, done.stderr)


def trusting(ca):
    context = ssl.create_default_context(cafile=ca)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    return context


def three_commands(hosts, *options):
    hosts.start(1, "init", *options)
    token = wait_until("the token", lambda: re.search(r"quorate join (\S+)", log(1)), PATIENCE)[1]
    hosts.start(2, "join", token)
    hosts.start(3, "join", token)
    hosts.wait_for([1, 2, 3])
    assert hosts.kv(3, "put", "greeting", "hello").returncode == 0
    refused(hosts.prepare(4, "join", token), "used up")


def every_port_has_tls(hosts):
    with hosts.at(2):
        listing = subprocess.run(["ss", "-Hltn"], check=True, capture_output=True, text=True).stdout
    ports = {int(line.split()[3].rsplit(":", 1)[1]) for line in listing.splitlines() if "127.0.0.1" not in line}
    assert ports >= {2281, 2379, 6379, 7400, 8080, 9870, 26379}, ports
    for port in ports:
        context = trusting("/run/2/tls/members-ca.pem" if port == 7400 else ADMIN / "ca.pem")
        context.wrap_socket(socket.create_connection((hosts.address(2), port), 30), server_hostname=hosts.address(2)).close()


def bad_tokens_are_refused(hosts):
    revoked, expired = hosts.manage("invite"), hosts.manage("invite", "--expires", "1s")
    hosts.manage("invite", "--revoke", revoked)
    wait_until("the expiry", lambda: hosts.manage("invite", "--list", "--json") == "[]")
    foreign = re.search(r"quorate join (\S+)", hosts.prepare(5, "init").stdout)[1]
    shutil.rmtree("/run/5")
    for token, cause in ((revoked, "revoked"), (expired, "expired"), (foreign, "the secret was not sent")):
        refused(hosts.prepare(4, "join", token, "--via", hosts.admin(1)), cause)
    refused(hosts.prepare(5, "init", "--peers", hosts.admin(2)), "belongs to a cluster")


def an_impostor_learns_no_secret(hosts):
    """It offers its own CA, the cluster's CA, and both."""
    subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=impostor", "-addext",
                    f"subjectAltName=IP:{hosts.address(254)}", "-addext", "basicConstraints=CA:FALSE", "-keyout", "/run/i.key", "-out", "/run/i.pem"],
                   check=True, capture_output=True)
    own, real, heard = Path("/run/i.pem").read_text(), (ADMIN / "ca.pem").read_text(), []

    class Impostor(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            heard.append(self.requestline + str(self.headers))
            self.send_response(200)
            self.send_header("Content-Length", str(len(self.server.offer)))
            self.end_headers()
            self.wfile.write(self.server.offer)

        do_POST = do_GET

        def log_message(self, *_):
            pass

    server, context = http.server.HTTPServer((hosts.address(254), 8080), Impostor), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("/run/i.pem", "/run/i.key")
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    token = hosts.manage("invite")
    for offer in (own, real, own + real):
        server.offer = json.dumps({"ca": offer, "proof": "00"}).encode()
        assert hosts.prepare(4, "join", token, "--via", hosts.admin(254), "--wait", "1s").returncode in (1, 69)
    server.shutdown()
    secret = base64.urlsafe_b64decode(token[len("qrt1_"):] + "==")[:16].hex()
    assert len(heard) >= 3 and all(it.startswith("GET /authority") and secret not in it for it in heard), heard


def an_interrupted_join_is_repeated(hosts):
    """A folder in place of a file stops the join at that file, after the cluster has spent the token's only use."""
    token = hosts.manage("invite")
    for name in ("ca.pem", "members-ca.pem", "server.pem", "member.pem", "generation"):
        os.mkdir(f"/run/4/tls/{name}")
        assert hosts.prepare(4, "join", token).returncode == 74, name
        os.rmdir(f"/run/4/tls/{name}")
    refused(hosts.prepare(5, "join", token), "used up")
    hosts.wait_for([1, 2, 3])
    kills = 0
    while not os.path.exists("/run/4/quorate.toml"):
        hosts.start(4, "join", token)
        time.sleep(0.002 * 1.3 ** kills)
        hosts.kill(4)
        kills += 1
    hosts.start(4)
    hosts.wait_for([1, 2, 3], [4])
    return f"{kills} kills"


def link(hosts, certificate, key, node):
    """Opens a worker's link to node 1, and returns it with the answer: 0 admits it."""
    context = trusting("/run/1/tls/members-ca.pem")
    context.load_cert_chain(certificate, key)
    cluster = json.loads(Path("/run/1/data/identity.json").read_text())["cluster"]
    try:
        connection = context.wrap_socket(socket.create_connection((hosts.address(1), 7400), 30), server_hostname=hosts.address(1))
        connection.sendall(b"QRTM" + struct.pack(">IQQQQ", 0xFF010001, cluster, node, 1, 1))
        return connection, connection.recv(1)
    except OSError:
        return None, b""


def a_removed_node_is_refused(hosts):
    own = ("/run/4/tls/member.pem", "/run/4/tls/node.key")
    assert link(hosts, ADMIN / "user.pem", ADMIN / "user.key", 4)[1] == b"", "a user's certificate"
    assert link(hosts, *own, 9)[1] == b"\3", "another node's id"
    connection, answer = link(hosts, *own, 4)
    assert answer == b"\0"
    # A keepalive, whose checksum is the CRC-32C of its group.
    keepalive = struct.pack(">II", 8, crc32c(b"\xff" * 7 + b"\xfe")) + b"\xff" * 7 + b"\xfe"

    def is_closed():
        try:
            connection.sendall(keepalive)
            return not connection.recv(100)
        except OSError:
            return True
    assert not is_closed()
    hosts.manage("node", "remove", "4", "--force")
    wait_until("the end of the open connection", is_closed, PATIENCE)
    assert link(hosts, *own, 4)[1] == b"\3"
    wait_until("the reason in its log", lambda: "was removed from the cluster" in log(4), PATIENCE)
    hosts.wipe(4)


def crc32c(data):
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def a_wiped_voter_is_replaced(hosts):
    old, token = re.search(r"joined as node (\d+)", log(3))[1], hosts.manage("invite")
    refused(hosts.prepare(4, "join", token, "--replace", old), "is running")
    hosts.kill(3)
    # Someone formats the directory by hand.
    identity = json.loads(Path("/run/3/data/identity.json").read_text())
    wait_until("an empty directory", lambda: shutil.rmtree("/run/3/data", ignore_errors=True) or not os.path.exists("/run/3/data"))
    assert f"--replace {old}" in hosts.prepare(3, "join", token).stderr
    hosts.ask("format", "--dir", "/run/3/data", "--node", old, "--cluster", f"{identity['cluster']:x}")
    config = Path("/run/3/quorate.toml")
    text = config.read_text().replace("worker = true", "")
    second = f'[[members]]\nid = {5 - int(old)}\nmember = "{hosts.address(2)}:7400"\nadmin = "0.0.0.0:8080"\n'
    config.write_text("join = true\n" + text + ("" if hosts.address(2) in text else second))
    # A follower notices it too, so the new directory meets only one.
    hosts.run("node", "lead", "--id", "1", "--cluster", str(ADMIN))
    hosts.part(1, 3)
    hosts.start(3)
    wait_until("the diagnosis", lambda: f"n{old} has lost its data" in hosts.run("status", "--via", hosts.admin(2)).stdout, PATIENCE, 0.5)
    hosts.wipe(3)
    hosts.join(1, 3)
    refused(hosts.prepare(3, "join", token), f"--replace {old}")
    wait_until("the replacement", lambda: hosts.prepare(3, "join", token, "--replace", old).returncode == 0, PATIENCE, 1)
    hosts.start(3, "join", "a node that has joined ignores its token")
    hosts.wait_for(sorted({1, 2, 3, 5} - {int(old)}))
    assert "hello" in hosts.kv(3, "get", "greeting").stdout


def retire(hosts):
    return hosts.run("authority", "retire", "--admin", hosts.admin(1))


def a_new_authority_locks_nobody_out(hosts):
    """Host 2 is down during the change, and the administrator's folder knows only the old CA."""
    hosts.kill(2)
    wait_until("a leader", lambda: hosts.run("invite", "--admin", hosts.admin(1)).returncode == 0, PATIENCE)
    hosts.manage("authority", "rotate")
    down = json.loads(Path("/run/2/data/identity.json").read_text())["node"]
    wait_until("a refusal that names only host 2", lambda: f"have not renewed yet: n{down}\n" in retire(hosts).stderr, PATIENCE, 0.5)
    hosts.start(2)
    Path("/run/new.pem").write_text(hosts.manage("authority", "show").partition("-----END CERTIFICATE-----")[0] + "-----END CERTIFICATE-----\n")

    def has_renewed(i):
        try:
            trusting("/run/new.pem").wrap_socket(socket.create_connection((hosts.address(i), 8080), 30), server_hostname=hosts.address(i)).close()
        except OSError:
            return False
        return "hello" in hosts.kv(i, "get", "greeting").stdout
    for i in (1, 2, 3):
        wait_until(f"new certificates on host {i}", lambda i=i: has_renewed(i), PATIENCE, 0.5)


def the_old_authority_is_retired(hosts):
    old = (shutil.copy("/run/2/tls/member.pem", "/run/old.pem"), "/run/2/tls/node.key")
    node = json.loads(Path("/run/2/data/identity.json").read_text())["node"]
    assert link(hosts, *old, node)[1] == b"\0"
    a_new_authority_locks_nobody_out(hosts)
    hosts.manage("backup", "--to", "/run/backup", "--unencrypted-secrets")
    wait_until("a refusal that names only the user", lambda: "`quorate user renew`: admin\n" in retire(hosts).stderr, PATIENCE, 0.5)
    hosts.ask("user", "rotate", "admin", "--cluster", str(ADMIN))
    hosts.manage("authority", "retire")
    wait_until("the refusal of the old certificate", lambda: link(hosts, *old, node)[1] != b"\0", PATIENCE)
    for i in (1, 2, 3):
        wait_until(f"host {i} without the old CA", lambda i=i: Path(f"/run/{i}/tls/generation").read_text() == "3\n", PATIENCE)
        probe = ["curl", "-sf", "--cacert", "/run/new.pem", f"https://{hosts.admin(i)}/health"]
        wait_until(f"host {i} serving", lambda probe=probe: subprocess.run(probe, check=False, capture_output=True).returncode == 0, PATIENCE, 0.5)


def a_backup_begins_a_cluster_with_its_own_ca(hosts):
    """The new cluster also has IPv6, other ports and fewer services."""
    def openssl(*words):
        subprocess.run(["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-addext",
                        "keyUsage=critical,keyCertSign", *words], check=True, capture_output=True)
    openssl("-subj", "/C=NL/CN=root", "-keyout", "/run/root.key", "-out", "/run/root.pem")
    openssl("-subj", "/C=NL/CN=own", "-keyout", "/run/own.key", "-out", "/run/own.pem", "-CA", "/run/root.pem", "-CAkey", "/run/root.key")
    Path("/run/chain.pem").write_text(Path("/run/own.pem").read_text() + Path("/run/root.pem").read_text())
    hosts.wipe(5)
    hosts.start(5, "init", "--from", "/run/backup", "--ca", "/run/chain.pem", "--ca-key", "/run/own.key", "--advertise", "::1", "--port-offset", "7",
                "--services", "etcd", "--voters", "1")
    with hosts.at(5):
        wait_until("the restored key", lambda: "hello" in hosts.run("kv", "--cluster", "/run/5/admin", "get", "greeting").stdout, PATIENCE, 0.5)
        trusting("/run/root.pem").wrap_socket(socket.create_connection(("::1", 8087), 30), server_hostname="::1").close()
        listing = subprocess.run(["ss", "-Hltn"], check=True, capture_output=True, text=True).stdout
    assert {line.split()[3].rsplit(":", 1)[1] for line in listing.splitlines()} == {"2386", "7407", "8087"}, listing


def short_certificates_cause_no_error(hosts, minutes):
    """Each request opens a new connection, so it checks the current certificates."""
    hosts.start(4, "join", hosts.manage("invite"))
    hosts.wait_for([1, 2, 3], [4])
    end, requests = time.monotonic() + 60 * minutes, 0
    while time.monotonic() < end:
        for i in (1, 2, 3, 4):
            for port in (6379, 8080, 9870):
                trusting(ADMIN / "ca.pem").wrap_socket(socket.create_connection((hosts.address(i), port), 30), server_hostname=hosts.address(i)).close()
        requests += 1
        done = hosts.kv(1 + requests % 3, "put", "count", str(requests))
        assert done.returncode == 0, done.stderr
        time.sleep(1)
    renewals = [log(i).count("renewed this node's certificates") for i in (1, 2, 3, 4)]
    assert min(renewals) >= int(minutes), renewals
    return f"{requests} writes, renewals {renewals}"


def the_cluster_returns_after_its_certificates_have_expired(hosts):
    for i in (1, 2, 3, 4):
        hosts.kill(i)
    for i in (1, 2, 3, 4):
        check = ["openssl", "x509", "-checkend", "0", "-in", f"/run/{i}/tls/member.pem"]
        wait_until("the expiry", lambda check=check: subprocess.run(check, check=False, capture_output=True).returncode == 1, PATIENCE, 2)
    for i in (4, 3, 2, 1):
        hosts.start(i)
    hosts.wait_for([1, 2, 3], [4])
    assert "hello" in hosts.kv(2, "get", "greeting").stdout


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--minutes", type=float, help="run this long with short certificates")
    parser.add_argument("--lifetime", default="1m", help="of those certificates")
    args = parser.parse_args()
    os.symlink(os.path.abspath(args.quorate), BINARY)
    hosts, record = Hosts(), Record()
    if args.minutes:
        cases = [(three_commands, "--certificate-lifetime", args.lifetime), (short_certificates_cause_no_error, args.minutes),
                 (the_cluster_returns_after_its_certificates_have_expired,)]
    else:
        cases = [(case,) for case in (three_commands, every_port_has_tls, bad_tokens_are_refused, an_impostor_learns_no_secret, an_interrupted_join_is_repeated,
                                      a_removed_node_is_refused, a_wiped_voter_is_replaced, the_old_authority_is_retired,
                                      a_backup_begins_a_cluster_with_its_own_ca)]
    for case, *arguments in cases:
        record.case(case.__name__.replace("_", " "), case, hosts, *arguments)
        if record.failed:
            break
    return record.close()


if __name__ == "__main__":
    namespaces.enter()
    sys.exit(main())
