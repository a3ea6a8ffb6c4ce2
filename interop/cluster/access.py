"""Tries every port and every route of a cluster with users as every kind of client. Only what was granted may succeed.

    access.py --quorate BINARY [CASE ...]

`unix_users.py` does the same for a cluster without users.
"""

import argparse
import base64
import contextlib
import json
import re
import shutil
import socket
import ssl
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from access_routes import NOTHING, REQUESTS, ROUTES, USER, is_refusal, routes_in_the_source
from cluster import Record, require, wait_until
from user_cluster import ADMIN, ETCD, GUESTS, HOST, MEMBER, REDIS, S3, SENTINEL, WEBHDFS, WORKER, ZOOKEEPER, Proof, UserCluster, exchange

SCOPED = ("zookeeper:/app", "etcd:/app/", "redis:app:*", "files:/app")
NEIGHBOUR = ("zookeeper:/ap", "etcd:/ap/", "redis:ap:*", "files:/ap")
# The clients, each with the grants that it may use. A client that is no user has None.
Clients = dict[str, tuple[Proof, set[str] | None]]


def tls(cluster: UserCluster, proof: Proof, port: int) -> ssl.SSLSocket:
    return cluster.context(proof).wrap_socket(socket.create_connection((HOST, port), 90), server_hostname=HOST)


def receive(connection: ssl.SSLSocket) -> bytes:
    """Returns nothing once the server has ended the connection."""
    try:
        return connection.recv(1 << 16)
    except (ssl.SSLError, ConnectionResetError):
        return b""


def ask(connection: ssl.SSLSocket, request: bytes) -> bytes:
    with contextlib.suppress(ssl.SSLError, ConnectionError):
        connection.sendall(request)
    return receive(connection)


def framed(packet: bytes) -> bytes:
    return struct.pack(">i", len(packet)) + packet


def open_session(connection: ssl.SSLSocket) -> bool:
    return bool(ask(connection, framed(struct.pack(">iqiqi16x", 0, 0, 40_000, 0, 16))))


def zookeeper(cluster: UserCluster, proof: Proof, port: int) -> bool:
    with tls(cluster, proof, port) as connection:
        reply = open_session(connection) and ask(connection, framed(struct.pack(">ii", 1, 4) + framed(b"/app/x") + b"\0"))
        return isinstance(reply, bytes) and reply[16:20] in (struct.pack(">i", 0), struct.pack(">i", -101))


def etcd(cluster: UserCluster, proof: Proof, port: int) -> bool:
    key = base64.b64encode(b"/app/x").decode()
    return cluster.request(Proof("", proof.certificate), port, "POST", "/v3/kv/range", {"key": key})[0] == 200


def redis(cluster: UserCluster, proof: Proof, port: int) -> bool:
    with tls(cluster, proof, port) as connection:
        ask(connection, f"AUTH {proof.token}\r\n".encode())
        return ask(connection, b"EXISTS app:x\r\n").startswith(b":")


def sentinel(cluster: UserCluster, proof: Proof, port: int) -> bool:
    with tls(cluster, proof, port) as connection:
        ask(connection, f"AUTH {proof.token}\r\n".encode())
        return ask(connection, b"SENTINEL get-master-addr-by-name mymaster\r\n").startswith(b"*2")


def files(cluster: UserCluster, proof: Proof, port: int) -> bool:
    return cluster.request(proof, port, "GET", "/webhdfs/v1/app?op=GETACLSTATUS&user.name=admin")[0] == 200


def s3(cluster: UserCluster, proof: Proof, port: int) -> bool:
    """S3 takes only signatures, so tokens and certificates get nothing."""
    return cluster.request(proof, port, "GET", "/")[0] == 200


def member(cluster: UserCluster, proof: Proof, port: int) -> bool:
    """Whether the TLS handshake succeeds. A port that accepts the certificate then waits for a greeting."""
    context = cluster.context(proof)
    context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, ssl.TLSVersion.TLSv1_2
    with contextlib.suppress(ssl.SSLError, ConnectionResetError), context.wrap_socket(socket.create_connection((HOST, port), 90)):
        return True
    return False


# For each port: a request for something of `app`, the credential that the port reads, and the grants that allow the request.
PORTS: dict[int, tuple[Callable[[UserCluster, Proof, int], bool], str, set[str]]] = {
    ZOOKEEPER: (zookeeper, "certificate", {"zookeeper:/app", "admin"}),
    ETCD: (etcd, "certificate", {"etcd", "etcd:/app/", "admin"}),
    REDIS: (redis, "token", {"redis:app:*", "admin"}),
    SENTINEL: (sentinel, "token", {"redis:app:*", "redis:ap:*", "admin"}),
    WEBHDFS: (files, "either", {"files:/app", "admin"}),
    S3: (s3, "either", set()),
    MEMBER: (member, "certificate", set()),
}


def make_clients(cluster: UserCluster) -> Clients:
    clients: Clients = {"no credential": (Proof(), None), "a wrong token": (Proof("0" * 64), None)}

    def add(name: str, folder: Path, grants: set[str] | None) -> None:
        both = Proof.of(folder)
        clients[f"{name}, token"], clients[f"{name}, certificate"] = (Proof(both.token), grants), (Proof("", both.certificate), grants)

    add("admin", cluster.admin, {"admin"})
    for name, grants in [("app", SCOPED), ("neighbour", NEIGHBOUR), *((it, (it,)) for it in ("etcd", "status", "backup", "members", "jobs", "guests"))]:
        add(name, cluster.add(name, *grants), set(grants))
    # The name exists again, which must not revive the old credentials.
    add("a removed user", cluster.add("gone", "admin").rename(cluster.dir / "removed"), None)
    cluster.quorate("user", "remove", "gone")
    cluster.add("gone", "admin")
    other = cluster.dir / "other"
    subprocess.run([cluster.binary, "init", "--no-start", "--dir", other, "--advertise", HOST, "--port-offset", "10"], check=True, capture_output=True)
    add("another cluster's admin", other / "admin", None)
    node = cluster.dir / "n2" / "tls"
    clients["a node's server certificate"] = (Proof("", (node / "server.pem", node / "node.key")), None)
    return clients


def the_table_is_complete(cluster: UserCluster, _: Clients) -> None:
    assert routes_in_the_source() == set(ROUTES), f"add to access_routes.py, or remove: {routes_in_the_source() ^ set(ROUTES)}"
    listening = set(re.findall(r"(\S+):(\d+) ", subprocess.check_output(["ss", "-Hltn"], text=True)))
    unknown = {port for _, port in listening if not {int(port), int(port) - WORKER} & {*PORTS, ADMIN, GUESTS}}
    assert not unknown, f"add to PORTS: {unknown}"
    # Guests authenticate their own clients, so their port is not exposed by default.
    assert {host for host, port in listening if int(port) == GUESTS} == {HOST}


def every_port(cluster: UserCluster, clients: Clients) -> str:
    wrong, tried = [], 0
    for port, (probe, credential, allowing) in PORTS.items():
        for offset in (0,) if port in (ZOOKEEPER, ETCD) else (0, WORKER):
            for name, (proof, grants) in clients.items():
                is_shown = credential in ("either", "token" if proof.token else "certificate")
                tried += 1
                if probe(cluster, proof, port + offset) != (is_shown and bool(allowing & (grants or set()))):
                    wrong.append((port + offset, name))
    assert not wrong, wrong
    return f"{tried} attempts"


def every_route(cluster: UserCluster, clients: Clients) -> str:
    wrong = []
    for name, (proof, grants) in clients.items():
        is_trusted = cluster.request(proof, ADMIN, "GET", "/health")[0] == 200
        with contextlib.closing(cluster.connect(proof, ADMIN)) as connection:
            for method, path, need in REQUESTS:
                answer = exchange(connection, proof.token, method, path, b"" if method == "GET" else b"?")
                is_granted = grants is not None and (need == USER or bool(grants & {"admin", *need.split()}))
                if is_refusal(*answer) == (is_granted or (need == NOTHING and is_trusted)):
                    wrong.append((name, method, path, answer[0], answer[1][:100]))
    assert not wrong, wrong
    return f"{len(clients) * len(REQUESTS)} requests"


def etcdctl_with_a_folder(cluster: UserCluster, _: Clients) -> None:
    require("etcdctl")
    app, whole = cluster.dir / "app", cluster.dir / "etcd"
    script = "etcdctl endpoint health; etcdctl put /app/x one; etcdctl lock /app/lock true; quorate kv get /app/x; etcdctl get --prefix /app/"
    assert cluster.shell(app, script).count("one") == 2
    lease = cluster.shell(cluster.dir / "neighbour", "etcdctl lease grant 600").split()[1]
    denied = ["get --prefix /app", "put /ap/x y", f"put /app/y z --lease {lease}", f"lease revoke {lease}", "lease list", "compact 2", "lock /ap/l true", "user add u:p"]
    for command in denied:
        cluster.refused(app, f"etcdctl {command}", "permission denied")
    cluster.refused(app, "etcdctl watch --prefix /", "permission denied")
    for command in ("snapshot save copy.db", "member remove 1"):
        cluster.refused(whole, f"etcdctl {command}", "permission denied")
    cluster.shell(whole, "etcdctl compact 2")
    cluster.shell(cluster.admin, "etcdctl snapshot save copy.db")


def etcd_grants_end_and_lock_nobody_out(cluster: UserCluster, _: Clients) -> None:
    require("etcdctl")
    tenant, whole = cluster.add("tenant", "etcd:/kept/", "etcd:/lost/"), cluster.dir / "etcd"
    kept, lost, waiting = (cluster.shell(tenant, "etcdctl lease grant 600").split()[1] for _ in range(3))
    cluster.shell(tenant, f"etcdctl put /kept/k v --lease {kept}; etcdctl put /lost/lock/holder v --lease {lost}")

    def queue() -> int:
        return len(cluster.shell(whole, "etcdctl get --prefix --keys-only /lost/lock/").split())

    with contextlib.closing(cluster.connect(Proof.of(tenant), ETCD)) as waiter:
        waiter.request("POST", "/v3/lock/lock", json.dumps({"name": base64.b64encode(b"/lost/lock").decode(), "lease": int(waiting, 16)}))
        wait_until("a waiter for the lock", lambda: queue() == 2)
        cluster.quorate("user", "revoke", "tenant", "etcd:/lost/")
        wait_until("the end of the waiter", lambda: queue() == 1)
    for command in (f"revoke {lost}", f"timetolive --keys {lost}"):
        cluster.refused(tenant, f"etcdctl lease {command}", "permission denied")
    cluster.refused(tenant, f"etcdctl lease keep-alive --once {lost}", "lease not found")
    cluster.shell(tenant, f"etcdctl lease keep-alive --once {kept}; etcdctl lease revoke {kept}")

    for command in ("user add root:hunter2", "role add root", "user grant-role root root", "auth enable"):
        cluster.refused(whole, f"etcdctl {command}", "permission denied")
        cluster.shell(cluster.admin, f"etcdctl {command}")
    cluster.shell(cluster.admin, "etcdctl get k; etcdctl auth disable")
    alarm = {"action": "ACTIVATE", "memberID": 1, "alarm": "NOSPACE"}
    assert [cluster.request(Proof.of(it), ETCD, "POST", "/v3/maintenance/alarm", alarm)[0] for it in (whole, cluster.admin)] == [403, 200]
    cluster.shell(whole, "etcdctl alarm disarm")
    audit = (cluster.dir / "n1" / "data" / "audit.log").read_text()
    entries = {(it["user"], it["action"]) for it in map(json.loads, audit.splitlines())}
    expected = {("admin", "etcd user add root"), ("admin", "etcd auth enable"), ("admin", "etcd alarm raise NOSPACE"), ("etcd", "etcd alarm disarm NOSPACE")}
    assert expected <= entries and "hunter2" not in audit, entries


def printed(folder: Path, program: str) -> str:
    """The command that the user's instructions give for a program."""
    return next(line.strip() for line in (folder / "README.txt").read_text().splitlines() if line.strip().startswith(program))


def redis_cli_with_a_folder(cluster: UserCluster, _: Clients) -> None:
    require("redis-cli")
    app = cluster.dir / "app"
    client = printed(app, "redis-cli").removesuffix("ping")
    neighbour = cluster.add("next-door", "redis:ap:*")
    neighbours_client = printed(neighbour, "redis-cli").removesuffix("ping")
    wait_until("the neighbour's key", lambda: cluster.shell(neighbour, neighbours_client + "set ap:kept 1").startswith("OK"))
    for command, expected in [
        ("set app:x 1", "OK"), ("acl whoami", "app"), ("eval \"return redis.call('incr', 'app:x')\" 0", "2"),
        ("set ap:x 1", "NOPERM"), ("keys '*'", "app:"), ("swapdb 0 1", "NOPERM"), ("sort app:l by 'ap:*'", "ERR BY"),
        ("eval \"return redis.call('get', 'ap:x')\" 0", "ERR The user"), ("config get maxmemory-policy", "maxmemory-policy"),
        ("eval \"return redis.call('flushall')\" 0", "OK"), ("dbsize", "0"),
    ]:
        assert (answer := cluster.shell(app, client + command)).startswith(expected), (command, answer)
    assert cluster.shell(neighbour, neighbours_client + "keys '*'").split() == ["ap:kept"]


def zkcli_with_a_folder(cluster: UserCluster, _: Clients) -> None:
    require("/usr/share/zookeeper/bin/zkCli.sh")
    app = cluster.dir / "app"
    # Debian's package leaves a part of Netty, which TLS needs, off the class path.
    jars = ":".join(f"/usr/share/java/{it}.jar" for it in ("zookeeper", "netty-codec", "netty-resolver", "netty-transport-native-unix-common"))
    output = cluster.shell(app, f"export JVMFLAGS='-cp {jars}'; printf 'create /app\\ncreate /app/x one\\ncreate /apple\\nquit\\n' | {printed(app, 'zkCli.sh')} 2>&1 || true")
    assert "Created /app/x" in output and "Insufficient permission : /apple" in output, output
    assert "one" in cluster.shell(app, "quorate zk get /app/x")


def jobs_run_as_their_submitter(cluster: UserCluster, _: Clients) -> None:
    ann, bob = cluster.add("ann", "files:/data/ann", "jobs"), cluster.add("bob", "files:/data/bob", "jobs")
    cluster.shell(ann, "echo word word > words; quorate fs put words /data/ann/in; quorate fs chmod 777 /data/ann")
    cluster.refused(bob, "quorate fs cat /data/ann/in", "Permission denied")
    cluster.shell(ann, "quorate mr run wordcount --input /data/ann/in --output /data/ann/out")
    assert cluster.shell(ann, "quorate fs cat '/data/ann/out/part-*'") == "word\t2\n"
    seen = {name: json.loads(cluster.request(Proof.of(cluster.dir / name), ADMIN, "GET", "/jobs/1")[1]) for name in ("ann", "bob")}
    assert [(it["user"], bool(it["output"])) for it in seen.values()] == [("ann", True), ("ann", False)], seen
    for method, path in (("POST", "/jobs/1/kill"), ("GET", "/jobs/1/logs/1-map-0.0")):
        assert cluster.request(Proof.of(bob), ADMIN, method, path)[0] == 403
    # The job claims to be the administrator's. Its task looks for credentials, and tries the admin port without any.
    backup = f"curl -sk -o /dev/null -w '%{{http_code}}\\n' https://{HOST}:{ADMIN}/backup"
    (cluster.dir / "task.sh").write_text(f"cat {cluster.admin}/token {cluster.dir}/n1/tls/*.key; {backup}")
    run = "quorate mr run --mapper 'sh task.sh' --file task.sh --reduces 0 --input /data/bob/in --output /data/bob/out"
    cluster.shell(bob, f"quorate fs put words /data/bob/in; HADOOP_USER_NAME=admin {run}")
    assert cluster.shell(bob, "quorate fs cat '/data/bob/out/part-*'").strip() == "401"
    assert json.loads(cluster.request(Proof.of(bob), ADMIN, "GET", "/jobs/2")[1])["user"] == "bob"
    cluster.refused(bob, run.replace("/data/bob/out", "/data/ann/theirs"), "Permission denied")


def s3_with_a_folder(cluster: UserCluster, _: Clients) -> None:
    require("curl")

    def status(name: str, method: str, path: str) -> str:
        sign = '--aws-sigv4 aws:amz:us-east-1:s3 -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" -H x-amz-content-sha256:UNSIGNED-PAYLOAD'
        curl = f'curl -s -o /dev/null -w "%{{http_code}}" --cacert "$AWS_CA_BUNDLE" {sign} -X {method} -H content-length:0'
        return cluster.shell(cluster.dir / name, f'. "$1/s3.env"; {curl} "$AWS_ENDPOINT_URL{path}"')

    cluster.add("sam", "s3:photos")
    assert [status("sam", "PUT", path) for path in ("/photos", "/photos/a", "/photos2")] == ["200", "200", "403"]
    assert [status(name, "GET", "/photos/a") for name in ("sam", "app", "removed")] == ["200", "403", "403"]
    cluster.quorate("user", "remove", "sam")
    assert status("sam", "GET", "/photos/a") == "403"


def open_connections_end(cluster: UserCluster, _: Clients) -> None:
    for name, change in (("leaver", ["remove", "leaver"]), ("loser", ["revoke", "loser", "zookeeper", "etcd", "redis", "files", "status"])):
        proof = Proof.of(cluster.add(name, *SCOPED, "status"))
        session, watch, stream, *subscribers = (tls(cluster, proof, port) for port in (ZOOKEEPER, ETCD, ADMIN, REDIS, REDIS + WORKER))
        assert open_session(session)
        body = json.dumps({"create_request": {"key": base64.b64encode(b"/app/x").decode()}})
        assert b" 200 " in ask(watch, f"POST /v3/watch HTTP/1.1\r\nHost: {HOST}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
        assert b" 200 " in ask(stream, f"GET /dashboard/stream HTTP/1.1\r\nHost: {HOST}\r\n\r\n".encode())
        for subscriber in subscribers:
            wait_until("a login", lambda it=subscriber, token=proof.token: ask(it, f"AUTH {token}\r\n".encode()) == b"+OK\r\n")
            assert b"subscribe" in ask(subscriber, b"SUBSCRIBE app:news\r\n")
        webhdfs, listing = cluster.connect(proof, WEBHDFS), ("GET", f"/webhdfs/v1/user/{name}?op=LISTSTATUS", b"")
        assert exchange(webhdfs, "", *listing)[0] == 200
        cluster.quorate("user", *change)
        assert exchange(webhdfs, "", *listing)[0] in (401, 403)
        # The session would also end by its timeout, so it is kept alive.
        wait_until("the end of the session", lambda it=session: not ask(it, framed(struct.pack(">ii", -2, 11))), 60)
        for connection in (watch, stream, *subscribers):
            wait_until("the end of a connection", lambda it=connection: not receive(it), 60, 0)


def users_rotate_their_own_credentials(cluster: UserCluster, _: Clients) -> None:
    folder = cluster.add("turner", "etcd")

    def rotate(options: str, copy: str) -> Proof:
        shutil.copytree(folder, cluster.dir / copy)
        cluster.shell(folder, f"quorate user rotate turner {options}")
        return Proof.of(cluster.dir / copy)

    def works(proof: Proof) -> list[bool]:
        return [etcd(cluster, proof, ETCD), cluster.request(Proof(proof.token), ADMIN, "GET", "/roles")[0] == 200]

    first = rotate("--keep-old", "first")
    assert works(first) == works(Proof.of(folder)) == [True, True]
    cluster.shell(folder, "quorate user rotate turner --finish")
    second = rotate("", "second")
    assert works(first) == works(second) == [False, False] and works(Proof.of(folder)) == [True, True]
    cluster.refused(folder, "quorate user rotate app --to stolen", "need the grant `admin`")


def mistakes_are_refused_by_name(cluster: UserCluster, _: Clients) -> None:
    for command, cause in [
        ("add x --grant mail", 'no grant "mail"'), ("add x --grant jobs:a", "no scopes"), ("add x --grant 'redis:*'", "prefix"),
        ("add x --grant files:x", "such as `/app`"), ("add app --to elsewhere", "app exists"), ("add app", "not empty"),
        ("revoke app backup", "does not have"), ("remove nobody", "no user"),
    ]:
        cluster.refused(cluster.admin, f"quorate user {command}", cause)
    assert not (cluster.dir / "x").exists()
    cluster.quorate("user", "remove", "gone")
    cluster.refused(cluster.admin, "quorate user remove admin", "last user with the grant `admin`")
    token = cluster.quorate("invite", "--expires", "1s").strip()
    time.sleep(1.1)
    cluster.refused(cluster.admin, f"quorate join {token} --no-start --wait 5s --dir late --advertise {HOST} --port-offset 20", "expired")


def a_restored_cluster_has_its_users(cluster: UserCluster, _: Clients) -> None:
    owner, repository = cluster.add("owner", "files"), f"{cluster.dir}/backups --password-file {cluster.dir}/password"
    cluster.shell(owner, "echo sesame >password; echo mine >mine; quorate fs put mine /user/owner/mine")
    for target in ("--repository backups", "--to file"):
        cluster.refused(cluster.dir / "backup", f"quorate backup {target}", "--unencrypted-secrets")
    cluster.shell(cluster.dir / "backup", f"quorate backup --repository {repository}")
    cluster.refused(cluster.dir / "backup", f"quorate restore --repository {repository} --path /user --as /stolen", "grant `admin`")
    cluster.start("new", "init", "--voters", "1", "--port-offset", "30", "--from", *repository.split())
    admin = cluster.dir / "new" / "admin"
    wait_until("the new cluster", lambda: cluster.run(admin, "quorate fs ls /").returncode == 0, 120, 0.2)
    cluster.shell(admin, f"quorate restore --repository {repository} --finish")
    url = f"https://{HOST}:{WEBHDFS + 30}/webhdfs/v1/user/owner/mine?op=OPEN&data=true"
    assert cluster.shell(owner, f"curl -s --cacert {admin}/ca.pem --oauth2-bearer $(cat {owner}/token) '{url}'") == "mine\n"


def actions_are_audited_without_secrets(cluster: UserCluster, _: Clients) -> None:
    cluster.shell(cluster.dir / "backup", "quorate backup --to all.backup --unencrypted-secrets")
    cluster.refused(cluster.dir / "app", "quorate backup --to none.backup", "grant `backup`")
    audit = (cluster.dir / "n1" / "data" / "audit.log").read_text()
    entries = [(it["user"], it["action"], it["outcome"]) for it in map(json.loads, audit.splitlines())]
    assert {("admin", "POST /users/app " + " ".join(SCOPED), "200"), ("admin", "DELETE /users/gone", "200"), ("backup", "GET /backup", "200")} <= set(entries), entries
    text = audit + cluster.quorate("user", "list", "--json") + "".join(log.read_text() for log in cluster.dir.glob("*.log"))
    secret_key = (cluster.dir / "app" / "s3.env").read_text().split("SECRET_ACCESS_KEY=")[1].split()[0]
    assert Proof.of(cluster.dir / "app").token not in text and secret_key not in text and "PRIVATE KEY" not in text


CASES: list[Callable[[UserCluster, Clients], str | None]] = [
    the_table_is_complete, every_port, every_route, etcdctl_with_a_folder, redis_cli_with_a_folder, zkcli_with_a_folder,
    jobs_run_as_their_submitter, s3_with_a_folder, open_connections_end, users_rotate_their_own_credentials, mistakes_are_refused_by_name,
    etcd_grants_end_and_lock_nobody_out, actions_are_audited_without_secrets,
    a_restored_cluster_has_its_users,
]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("cases", nargs="*")
    args = parser.parse_args()
    namespaces.enter()
    record = Record()
    with UserCluster(args.quorate) as cluster:
        clients = make_clients(cluster)
        for case in (it for it in CASES if it.__name__ in args.cases or not args.cases):
            record.case(case.__name__.replace("_", " "), case, cluster, clients)
        if record.failed:
            print(*(log.read_text()[-3000:] for log in sorted(cluster.dir.glob("*.log"))), sep="\n")
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
