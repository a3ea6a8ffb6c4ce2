"""Renews users' certificates, logs in with tokens, and follows the advice of `quorate user refusals`.

    access_logins.py --quorate BINARY [CASE ...]
"""

import argparse
import base64
import contextlib
import json
import shutil
import ssl
import struct
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from access import ask, etcd, framed, open_session, receive, tls
from cluster import Record, require, wait_until
from user_cluster import ADMIN, ETCD, HOST, REDIS, S3, WEBHDFS, WORKER, ZOOKEEPER, Proof, UserCluster

OK, NO_NODE, NO_AUTH, NODE_EXISTS, AUTH_FAILED = 0, -101, -102, -110, -115
CREATE, GET_DATA, AUTH, WHO_AM_I = 1, 4, 100, 107
KEY = {"key": base64.b64encode(b"/app/x").decode()}


def error_of(connection: ssl.SSLSocket, opcode: int, body: bytes) -> int | None:
    """Sends a ZooKeeper request. A connection that has ended gives None."""
    reply = ask(connection, framed(struct.pack(">ii", 1, opcode) + body))
    return int(struct.unpack(">i", reply[16:20])[0]) if reply else None


def get(connection: ssl.SSLSocket, path: str) -> int | None:
    return error_of(connection, GET_DATA, framed(path.encode()) + b"\0")


def create(connection: ssl.SSLSocket, path: str) -> int | None:
    acl = struct.pack(">ii", 1, 31) + framed(b"world") + framed(b"anyone")
    return error_of(connection, CREATE, framed(path.encode()) + framed(b"") + acl + bytes(4))


def log_in(connection: ssl.SSLSocket, name: str, token: str) -> int | None:
    return error_of(connection, AUTH, bytes(4) + framed(b"digest") + framed(f"{name}:{token}".encode()))


def session(cluster: UserCluster, proof: Proof) -> ssl.SSLSocket:
    connection = tls(cluster, proof, ZOOKEEPER)
    assert open_session(connection)
    return connection


def refusals(cluster: UserCluster, name: str) -> set[tuple[str, str]]:
    listed = json.loads(cluster.quorate("user", "refusals", name, "--json"))
    assert not listed["unanswered"], listed
    return {(it["service"], it["grant"]) for it in listed["refusals"]}


def a_renewal_replaces_only_the_certificate(cluster: UserCluster) -> None:
    cluster.quorate("user", "add", "shop", "--grant=etcd", "--grant=zookeeper", "--days=2")
    folder = cluster.dir / "shop"
    before = shutil.copytree(folder, cluster.dir / "shop-before")
    by_token = session(cluster, Proof())
    assert log_in(by_token, "shop", Proof.of(folder).token) == OK

    def is_announced() -> bool:
        metrics = cluster.request(Proof.of(cluster.admin), ADMIN, "GET", "/metrics")[1].decode()
        assert 'quorate_expiry_seconds{kind="user",name="shop"}' in metrics and '{kind="authority"' in metrics and "root@" not in metrics
        return "run `quorate user renew shop`" in cluster.quorate("status")

    assert is_announced()
    wait_until("a strict status", lambda: cluster.run(cluster.admin, "quorate status --strict").returncode == 0, 60, 0.2)
    # The reply of one renewal is lost, and another is interrupted between the certificate and its key.
    digest = cluster.shell(folder, 'tr -d "\\n" <"$1/token" | sha256sum').split()[0]
    status, lost = cluster.request(Proof.of(folder), ADMIN, "POST", "/users/shop/renew", {"token_sha256": digest})
    assert status == 200 and is_announced()
    (folder / "user.pem").write_text(json.loads(lost)["issued"]["certificate"])
    (folder / "user.key").chmod(0o640)
    cluster.shell(folder, "quorate user renew shop")
    wait_until("every node knowing the renewal", lambda: not is_announced())
    assert (folder / "user.key").stat().st_mode & 0o777 == 0o640
    assert [(folder / it).read_text() == (before / it).read_text() for it in ("token", "s3.env", "user.pem")] == [True, True, False]
    assert etcd(cluster, Proof.of(folder), ETCD) and etcd(cluster, Proof.of(before), ETCD) and get(by_token, "/") == OK

    for stale in ("user.json", "env", "s3.env"):
        (folder / stale).write_text((folder / stale).read_text().replace(HOST, "old.invalid"))
    (folder / "ca.pem").write_text("")
    cluster.quorate("user", "renew", "shop", "--to", "shop")
    assert all((folder / it).read_text() == (before / it).read_text() for it in ("user.json", "env", "s3.env", "ca.pem"))
    cluster.refused(cluster.admin, "quorate user renew shop --to n1/admin", "not a folder of shop")
    cluster.refused(folder, "quorate user renew admin --to n1/admin", "need the grant `admin`")
    cluster.shell(folder, "quorate user rotate shop")
    assert not etcd(cluster, Proof.of(before), ETCD)
    cluster.refused(cluster.admin, "quorate user renew shop --to shop-before", "not valid any more")


def a_grant_creates_its_znodes(cluster: UserCluster) -> None:
    with session(cluster, Proof.of(cluster.add("pg", "zookeeper:/service/pg"))) as client:
        assert [create(client, it) for it in ("/service", "/service/pg", "/service/pg/a", "/service/b")] == [NODE_EXISTS, NODE_EXISTS, OK, NO_AUTH]
    status, answer = cluster.request(Proof.of(cluster.admin), ADMIN + WORKER, "POST", "/users/pg/grant", {"grants": ["zookeeper:/by/worker"]})
    assert (status, json.loads(answer)["warning"]) == (200, None), answer
    with session(cluster, Proof.of(cluster.admin)) as admin, session(cluster, Proof.of(cluster.dir / "pg")) as client:
        assert [create(admin, it) for it in ("/keeper", "/keeper/feature_flags")] == [OK, OK]
        assert [get(client, it) for it in ("/by/worker", "/keeper/feature_flags", "/keeper")] == [OK, NO_NODE, NO_AUTH]


def zookeeper_takes_a_token(cluster: UserCluster) -> None:
    def sessions() -> int:
        return int(json.loads(cluster.request(Proof.of(cluster.admin), ADMIN, "GET", "/commands/monitor")[1])["global_sessions"])

    proof, outsider = Proof.of(cluster.add("zoe", "zookeeper:/zoo")), Proof.of(cluster.add("otto", "etcd"))
    before = sessions()
    for name, token in (("zoe", "0" * 64), ("admin", proof.token), ("otto", outsider.token)):
        with session(cluster, Proof()) as stranger:
            assert [get(stranger, "/zookeeper/config"), create(stranger, "/zoo/a"), log_in(stranger, name, token)] == [NO_AUTH, NO_AUTH, AUTH_FAILED]
    wait_until("the end of the strangers' sessions", lambda: sessions() <= before, 20)
    with tls(cluster, Proof(), ZOOKEEPER) as stranger:
        assert b"needs a user's certificate" in ask(stranger, b"srvr")
    with session(cluster, Proof()) as client, session(cluster, proof) as certified:
        assert [log_in(client, "zoe", proof.token), create(client, "/zoo/a"), get(client, "/")] == [OK, OK, NO_AUTH]
        assert all(b"CN=zoe,O=Quorate" in ask(it, framed(struct.pack(">ii", 1, WHO_AM_I))) for it in (client, certified))
        cluster.quorate("user", "revoke", "zoe", "zookeeper")
        wait_until("the end of the connection", lambda: get(client, "/zoo/a") is None, 60)


def etcd_takes_a_token(cluster: UserCluster) -> None:
    require("etcdctl")
    folder, outsider = cluster.add("eve", "etcd:/app/"), Proof.of(cluster.add("olga", "redis"))
    token, bare = Proof.of(folder).token, "unset ETCDCTL_CERT ETCDCTL_KEY; etcdctl"
    login = f"{bare} --user eve:{token}"
    assert "one" in cluster.shell(folder, f"{login} put /app/x one; {login} lock /app/lock true; {login} get /app/x")
    cluster.refused(folder, f"{login} get /other", "permission denied")
    cluster.refused(folder, f"{bare} --user admin:{token} get /app/x", "authentication failed")
    cluster.refused(folder, f"{bare} --user olga:{outsider.token} get /app/x", "permission denied")
    for command in ("get /app/x", "member list", "endpoint status", "lease grant 5", "snapshot save none.db"):
        cluster.refused(folder, f"{bare} {command}", "user name is empty")
    assert [cluster.request(Proof(), ETCD, "GET", it)[0] for it in ("/version", "/health", "/metrics")] == [200, 200, 400]
    assert [cluster.request(it, ETCD, "POST", "/v3/kv/range", KEY)[0] for it in (Proof(), Proof("0" * 64), Proof(outsider.token))] == [400, 401, 403]
    issued = json.loads(cluster.request(Proof(), ETCD, "POST", "/v3/auth/authenticate", {"name": "eve", "password": token})[1])["token"]
    with tls(cluster, Proof(), ETCD) as watch:
        body = json.dumps({"create_request": KEY})
        head = f"POST /v3/watch HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: {issued}\r\nContent-Length: {len(body)}\r\n\r\n"
        assert b" 200 " in ask(watch, (head + body).encode())
        cluster.quorate("user", "rotate", "eve", "--to", "eve")
        wait_until("the end of the watch", lambda: not receive(watch), 60, 0)
    assert cluster.request(Proof(issued), ETCD, "POST", "/v3/kv/range", KEY)[0] == 401


def the_named_grants_allow_what_was_refused(cluster: UserCluster) -> None:
    folder = cluster.add("ray")
    proof = Proof.of(folder)
    key, secret = cluster.shell(folder, '. "$1/s3.env"; echo $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY').split()
    s3: Any = boto3.client(
        "s3", "us-east-1", endpoint_url=f"https://{HOST}:{S3 + WORKER}", verify=str(folder / "ca.pem"), aws_access_key_id=key,
        aws_secret_access_key=secret, config=Config(proxies={}))

    def attempts() -> list[bool]:
        with tls(cluster, proof, ZOOKEEPER) as znodes, tls(cluster, proof, REDIS) as keys:
            ask(keys, f"AUTH {proof.token}\r\n".encode())
            done = [open_session(znodes) and create(znodes, "/web/a") == OK, ask(keys, b"EXISTS web:a\r\n").startswith(b":")]
        done.append(cluster.request(proof, ETCD, "POST", "/v3/kv/range", KEY)[0] == 200)
        done.append(cluster.request(proof, WEBHDFS + WORKER, "GET", "/webhdfs/v1/web?op=LISTSTATUS")[0] == 200)
        done.append(cluster.request(proof, ADMIN, "GET", "/metrics")[0] == 200)
        with contextlib.suppress(ClientError):
            return [*done, bool(s3.create_bucket(Bucket="pages"))]
        return [*done, False]

    def grant(*grants: str) -> None:
        # The worker answers once it knows the change itself.
        assert cluster.request(Proof.of(cluster.admin), ADMIN + WORKER, "POST", "/users/ray/grant", {"grants": grants})[0] == 200

    def shows(expected: set[tuple[str, str]]) -> bool:
        assert not any(attempts())
        return refusals(cluster, "ray") == expected

    whole = {("zookeeper", "zookeeper"), ("etcd", "etcd"), ("redis", "redis"), ("webhdfs", "files"), ("s3", "s3"), ("admin port", "status")}
    wait_until("the refused logins", lambda: shows(whole), 60, 0.2)
    grant("zookeeper:/ray", "etcd:/ray/", "redis:ray:*", "files:/ray", "s3:ray")
    scoped = {("zookeeper", "zookeeper:/web"), ("etcd", "etcd:/app/x"), ("redis", "redis:web:*"), ("webhdfs", "files:/web"), ("s3", "s3:pages")}
    wait_until("the refused requests", lambda: shows(whole | scoped), 60, 0.2)
    assert "create /web/a" in cluster.shell(folder, "quorate user refusals ray")
    assert (cluster.dir / "n1.log").read_text().count("create /web/a") in (1, 2)
    cluster.refused(folder, "quorate user refusals admin", "need the grant `admin`")
    grant("status", *(it for _, it in scoped))
    assert attempts() == [True] * 6


def a_port_can_demand_certificates(cluster: UserCluster) -> None:
    file, proof = cluster.dir / "n1" / "quorate.toml", Proof.of(cluster.admin)

    def admits(shown: Proof) -> list[bool]:
        with tls(cluster, shown, ZOOKEEPER) as connection:
            return [open_session(connection), cluster.request(shown, ETCD, "POST", "/v3/kv/range", KEY)[0] == 200]

    assert admits(Proof(proof.token)) == [True, True]
    file.write_text(file.read_text().replace('"need"', '"always"'))
    assert cluster.request(proof, ADMIN, "POST", "/restart/1")[0] == 200

    def has_restarted() -> bool:
        with contextlib.suppress(OSError):
            return admits(Proof(proof.token)) == [False, False] and admits(proof) == [True, True]
        return False

    wait_until("the refusal of tokens", has_restarted, 120, 0.2)


CASES: list[Callable[[UserCluster], None]] = [
    a_renewal_replaces_only_the_certificate, a_grant_creates_its_znodes, zookeeper_takes_a_token, etcd_takes_a_token, the_named_grants_allow_what_was_refused,
    a_port_can_demand_certificates,
]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("cases", nargs="*")
    args = parser.parse_args()
    namespaces.enter()
    record = Record()
    with UserCluster(args.quorate) as cluster:
        for case in (it for it in CASES if it.__name__ in args.cases or not args.cases):
            record.case(case.__name__.replace("_", " "), case, cluster)
        if record.failed:
            print(*(log.read_text()[-3000:] for log in sorted(cluster.dir.glob("*.log"))), sep="\n")
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
