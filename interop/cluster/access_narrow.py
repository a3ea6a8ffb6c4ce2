"""Tries each kind of narrow grant on every service, with stock clients. Only what was granted may succeed.

    access_narrow.py --quorate BINARY
"""

import argparse
import json
import shlex
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, require
from secure_cluster import ADMIN, HOST, REDIS, Proof, SecureCluster

USERS = {
    "owner": ["zookeeper:/app", "etcd:/app/", "redis:app:*", "files:/app", "s3:bucket"],
    "reader": ["read:zookeeper:/app", "read:etcd:/app/", "read:redis:app:*", "read:files:/app", "read:s3:bucket/app/"],
    "auditor": ["read:zookeeper", "read:etcd", "read:redis", "read:files", "read:s3"],
    "uploader": ["write:s3:bucket/app/"],
    "tenant": ["s3:bucket/app/"],
}
PRELUDE = f"""
redis() {{ redis-cli -e --tls --cacert "$folder/ca.pem" -h {HOST} -p {REDIS} "$@"; }}
s3() {{
  curl -s --fail-with-body --cacert "$AWS_CA_BUNDLE" --aws-sigv4 aws:amz:us-east-1:s3 -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \\
    -H x-amz-content-sha256:UNSIGNED-PAYLOAD -X "$1" "$AWS_ENDPOINT_URL$2" "${{@:3}}"
}}
folder=$1; . "$folder/s3.env"
"""
PREPARATION = """
echo x >x; quorate zk create /app/x x; quorate zk create /other x; etcdctl put /app/x x; etcdctl put /other x; redis mset app:x x other x
quorate fs put x /app/x; quorate fs put x /other; quorate fs chmod 755 /app
s3 PUT /bucket -d ''; s3 PUT /bucket/app/x -d x; s3 PUT /bucket/other -d x
"""
READERS, AUDITOR, OWNER = "owner reader auditor", "auditor", "owner"
# Each command, and the users whom it must serve.
TABLE = {
    "quorate zk get /app/x": READERS, "quorate zk get /other": AUDITOR, "quorate zk set /app/x y": OWNER, "quorate zk create /app/new y": OWNER,
    "etcdctl get --prefix /app/": READERS, "etcdctl get --prefix /": AUDITOR, "etcdctl put /app/x y": OWNER, "etcdctl del /app/y": OWNER,
    "etcdctl lease grant 60": OWNER, "etcdctl lock /app/lock true": OWNER, "etcdctl compact 2": "",
    "redis get app:x": READERS, "redis get other": AUDITOR, "redis keys '*' | grep -x other": AUDITOR, "redis set app:x y": OWNER, "redis publish app:news y": OWNER,
    "redis eval \"return redis.call('get', 'app:x')\" 0": READERS, "redis eval \"return redis.call('del', 'app:y')\" 0": OWNER, "redis flushall": OWNER,
    "quorate fs cat /app/x": READERS, "quorate fs cat /other": AUDITOR, "quorate fs put x /app/new": OWNER, "quorate fs rm /app/new": OWNER,
    "s3 GET /bucket/app/x": f"{READERS} tenant", "s3 GET '/bucket?prefix=app%2F'": f"{READERS} tenant", "s3 GET /bucket/other": "owner auditor",
    "s3 GET /bucket": "owner auditor", "s3 PUT /bucket/app/y -d y": "owner uploader tenant", "s3 PUT /bucket/y -d y": OWNER,
    "s3 DELETE /bucket/app/y": "owner tenant", "s3 PUT '/bucket?acl=' -H x-amz-acl:private -d ''": OWNER,
}


def every_kind_of_grant(cluster: SecureCluster) -> str:
    for program in ("etcdctl", "redis-cli", "curl"):
        require(program)
    folders = {name: cluster.add(name, *grants) for name, grants in USERS.items()}
    cluster.shell(cluster.admin, PRELUDE + PREPARATION)
    # Permissions apply in addition to grants, and must not be what refuses.
    cluster.quorate("fs", "chmod", "-R", "777", "/app")
    wrong, tried = [], 0
    for command, served in TABLE.items():
        for name in reversed(USERS if command.startswith("s3") else READERS.split()):
            done = cluster.run(folders[name], PRELUDE + command)
            tried += 1
            if (done.returncode == 0) != (name in served.split()):
                wrong.append((name, command, done.stdout, done.stderr))
    assert not wrong, wrong
    return f"{tried} attempts"


def refusals_are_explained(cluster: SecureCluster) -> None:
    denial = {"Sid": "Keep", "Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::bucket/*"}
    cluster.shell(cluster.admin, f"{PRELUDE}s3 PUT '/bucket?policy=' -d {shlex.quote(json.dumps({'Statement': [denial]}))}")
    cluster.refused(cluster.dir / "tenant", f"{PRELUDE}s3 DELETE /bucket/app/x", "statement Keep")
    refusals = json.loads(cluster.quorate("user", "refusals", "tenant", "--json"))["refusals"]
    found = {(it["action"], it["grant"]) for it in refusals}
    assert {("DeleteObject bucket/app/x: statement Keep of the bucket's policy denies s3:DeleteObject", "none"), ("GetObject bucket/other", "s3:bucket")} <= found, found


def a_user_has_several_access_keys(cluster: SecureCluster) -> None:
    reader = cluster.dir / "reader"
    first, second = (cluster.quorate("user", "key", "add", "reader") for _ in range(2))
    cluster.refused(reader, "quorate user key add reader", "grant `admin`")
    identifier = first.split("=")[1].split()[0]
    assert identifier in cluster.quorate("user", "list")
    for key in ("", first, second):
        cluster.shell(reader, f"{PRELUDE}{key}\ns3 GET /bucket/app/x")
        cluster.refused(reader, f"{PRELUDE}{key}\ns3 PUT /bucket/app/x -d y", "AccessDenied")
    cluster.quorate("user", "key", "remove", "reader", identifier)
    cluster.refused(reader, f"{PRELUDE}{first}\ns3 GET /bucket/app/x", "InvalidAccessKeyId")
    cluster.shell(reader, f"{PRELUDE}{second}\ns3 GET /bucket/app/x")
    cluster.quorate("user", "revoke", "reader", "s3")
    cluster.refused(reader, f"{PRELUDE}{second}\ns3 GET /bucket/app/x", "InvalidAccessKeyId")


def mistakes_are_refused_by_name(cluster: SecureCluster) -> None:
    for grant, cause in [("write:etcd", 'no grant "write:etcd"'), ("read:admin", "no grant"), ("s3:bucket/app/*", "no pattern"), ("read:files:app", "such as `/app`")]:
        cluster.refused(cluster.admin, f"quorate user grant owner '{grant}'", cause)


def zk_create_takes_over_a_granted_znode_once(cluster: SecureCluster) -> None:
    admin = cluster.admin
    user = cluster.add("taker", *(f"zookeeper:/{it}" for it in ("a", "b/c", "own", "closed", "set", "parent", "emptied")))
    cluster.shell(admin, """quorate zk create /plain; quorate zk set /set ''; quorate zk create /parent/x
        quorate zk create /emptied/x; quorate zk rm /emptied/x""")
    for words in ("/plain", "/set", "/parent", "/emptied", "--ephemeral /a"):
        cluster.refused(admin, f"quorate zk create {words} x", "exists")
    cluster.refused(user, "quorate zk create /b x", "exists")
    cluster.refused(admin, "quorate zk create /closed x --acl nonsense:x:r", "check the schemes")
    for folder, path, data, options in [(admin, "/a", "x", ""), (admin, "/b", "", ""), (admin, "/b/c", "x", ""), (user, "/own", "x", ""),
                                        (admin, "/closed", "x", "--acl world:anyone:r")]:
        cluster.shell(folder, f"quorate zk create {path} '{data}' {options}")
        cluster.refused(folder, f"quorate zk create {path} again", "exists")
        assert cluster.quorate("zk", "get", path).strip() == data
    assert cluster.quorate("zk", "get-acl", "/closed").strip() == "world:anyone:r"
    _, grants = cluster.request(Proof.of(cluster.dir / "uploader"), ADMIN, "GET", "/grants")
    assert json.loads(grants) == USERS["uploader"]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    args = parser.parse_args()
    namespaces.enter()
    record = Record()
    with SecureCluster(args.quorate, "--nodes", "1") as cluster:
        for case in (every_kind_of_grant, refusals_are_explained, a_user_has_several_access_keys, mistakes_are_refused_by_name,
                     zk_create_takes_over_a_granted_znode_once):
            record.case(case.__name__.replace("_", " "), case, cluster)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
