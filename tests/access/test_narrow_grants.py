"""Each kind of narrow grant on every service, with stock clients. Only what was granted may succeed."""

import json
import re

import pytest

from tests.harness import tools

from .probes import CURL, NO_AUTH, NO_NODE, NODE_EXISTS, OK, create, get, session

pytestmark = pytest.mark.needs(tools.ETCDCTL, tools.REDIS, CURL)
USERS = {
    "owner": ["zookeeper:/app", "etcd:/app/", "redis:app:*", "files:/app", "s3:bucket"],
    "reader": ["read:zookeeper:/app", "read:etcd:/app/", "read:redis:app:*", "read:files:/app", "read:s3:bucket/app/"],
    "auditor": ["read:zookeeper", "read:etcd", "read:redis", "read:files", "read:s3"],
    "uploader": ["write:s3:bucket/app/"],
    "tenant": ["s3:bucket/app/"],
}
PRELUDE = """
redis() { redis-cli -e --tls --cacert "$AWS_CA_BUNDLE" -h "$NODE" "$@"; }
s3() {
  curl -s --fail-with-body --cacert "$AWS_CA_BUNDLE" --aws-sigv4 aws:amz:us-east-1:s3 -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \\
    -H x-amz-content-sha256:UNSIGNED-PAYLOAD -X "$1" "$AWS_ENDPOINT_URL$2" "${@:3}"
}
"""
# File permissions apply in addition to grants, and must not be what refuses.
PREPARATION = """
echo x >x; quorate zk create /app/x x; quorate zk create /other x; etcdctl put /app/x x; etcdctl put /other x; redis mset app:x x other x
quorate fs put x /app/x; quorate fs put x /other; quorate fs put x /app/old; quorate fs chmod -R 777 /app
s3 PUT /bucket -d ''; s3 PUT /bucket/app/x -d x; s3 PUT /bucket/other -d x
"""
READERS, AUDITOR, OWNER = "owner reader auditor", "auditor", "owner"
# Each command, and the users whom it must serve.
TABLE = {
    "quorate zk get /app/x": READERS, "quorate zk get /other": AUDITOR, "quorate zk set /app/x y": OWNER, "quorate zk create /app/new y": OWNER,
    "etcdctl get --prefix /app/": READERS, "etcdctl get --prefix /": AUDITOR, "etcdctl put /app/x y": OWNER, "etcdctl del /app/y": OWNER,
    "etcdctl lease grant 60": OWNER, "etcdctl lock /app/lock true": OWNER, "etcdctl compact 2": "",
    "redis get app:x": READERS, "redis get other": AUDITOR, "redis set app:x y": OWNER, "redis publish app:news y": OWNER,
    "redis eval \"return redis.call('get', 'app:x')\" 0": READERS, "redis eval \"return redis.call('del', 'app:y')\" 0": OWNER, "redis flushall": OWNER,
    "quorate fs cat /app/x": READERS, "quorate fs cat /other": AUDITOR, "quorate fs put x /app/new": OWNER, "quorate fs rm /app/old": OWNER,
    "s3 GET /bucket/app/x": f"{READERS} tenant", "s3 GET '/bucket?prefix=app%2F'": f"{READERS} tenant", "s3 GET /bucket/other": "owner auditor",
    "s3 GET /bucket": "owner auditor", "s3 PUT /bucket/app/y -d y": "owner uploader tenant", "s3 PUT /bucket/y -d y": OWNER,
    "s3 DELETE /bucket/app/y": "owner tenant", "s3 PUT '/bucket?acl=' -H x-amz-acl:private -d ''": OWNER,
}
REFUSALS = {"quorate zk": "not allowed by", "etcdctl": "permission denied", "redis": "NOPERM|ERR The user",
            "quorate fs": "Permission denied", "s3": "AccessDenied"}


@pytest.fixture(scope="module")
def users(shared):
    variables = {"NODE": shared[1].host.address}
    added = {name: shared.add_user(name, *grants).but(variables=variables) for name, grants in USERS.items()}
    shared.admin.but(variables=variables).shell(PRELUDE + PREPARATION)
    return added


@pytest.mark.parametrize("command", TABLE)
def test_a_command_serves_only_those_with_its_grant(users, command):
    [refusal] = [text for client, text in REFUSALS.items() if command.startswith(client)]
    for name in reversed(USERS if command.startswith("s3") else READERS.split()):
        done = users[name].run(f"{PRELUDE}{command} 2>&1")
        assert (done.returncode == 0) == (name in TABLE[command].split()), (name, done.stdout)
        assert done.returncode == 0 or re.search(refusal, done.stdout), (name, done.stdout)


def test_users_list_only_their_own_keys_and_grants(users):
    assert [name for name in READERS.split() if "other" in users[name].shell(f"{PRELUDE}redis keys '*'").split()] == [AUDITOR]
    assert users["uploader"].request("GET", "/grants").json() == USERS["uploader"]


def test_s3_refusals_are_explained(admin, users):
    denial = {"Sid": "Keep", "Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::bucket/app/x"}
    admin.shell(f"{PRELUDE}s3 PUT '/bucket?policy=' -d '{json.dumps({'Statement': [denial]})}'")
    users["tenant"].fails(f"{PRELUDE}s3 DELETE /bucket/app/x", "statement Keep")
    users["tenant"].fails(f"{PRELUDE}s3 GET /bucket/other", "AccessDenied")
    grants = {it["action"]: it["grant"] for it in admin.json("user refusals tenant")["refusals"]}
    assert grants["DeleteObject bucket/app/x: statement Keep of the bucket's policy denies s3:DeleteObject"] == "none"
    assert grants["GetObject bucket/other"] == "s3:bucket"


@pytest.mark.usefixtures("users")
def test_a_user_has_several_access_keys(shared):
    user = shared.add_user("keyring", "read:s3:bucket/app/")
    first, second = (shared.quorate("user key add keyring") for _ in range(2))
    user.fails("quorate user key add keyring", "grant `admin`")
    identifier = first.split("=")[1].split()[0]
    assert identifier in shared.quorate("user list")
    for key in ("", first, second):
        user.shell(f"{PRELUDE}{key}\ns3 GET /bucket/app/x")
        user.fails(f"{PRELUDE}{key}\ns3 PUT /bucket/app/x -d y", "AccessDenied")
    shared.quorate(f"user key remove keyring {identifier}")
    user.fails(f"{PRELUDE}{first}\ns3 GET /bucket/app/x", "InvalidAccessKeyId")
    user.shell(f"{PRELUDE}{second}\ns3 GET /bucket/app/x")
    shared.quorate("user revoke keyring s3")
    user.fails(f"{PRELUDE}{second}\ns3 GET /bucket/app/x", "InvalidAccessKeyId")


def test_a_grant_creates_its_znodes(shared, admin):
    user = shared.add_user("pg", "zookeeper:/service/pg")
    with session(user) as client:
        assert [create(client, it) for it in ("/service", "/service/pg", "/service/pg/a", "/service/b")] == [NODE_EXISTS, NODE_EXISTS, OK, NO_AUTH]
    assert admin.request("POST", "/users/pg/grant", {"grants": ["zookeeper:/by/worker"]}, at=2).ok().json()["warning"] is None
    with session(admin) as root, session(user) as client:
        assert [create(root, it) for it in ("/keeper", "/keeper/feature_flags")] == [OK, OK]
        assert [get(client, it) for it in ("/by/worker", "/keeper/feature_flags", "/keeper")] == [OK, NO_NODE, NO_AUTH]


def test_zk_create_takes_over_a_granted_znode_once(shared, admin):
    taker = shared.add_user("taker", *(f"zookeeper:/{it}" for it in ("a", "b/c", "own", "closed", "set", "parent", "emptied", "anew")))
    for command in ("create /plain", "set /set ''", "create /parent/x", "create /emptied/x", "rm /emptied/x", "rm /anew", "create /anew ''"):
        admin.quorate(f"zk {command}")
    for words in ("/plain", "/set", "/parent", "/emptied", "/anew", "--ephemeral /a"):
        admin.fails(f"quorate zk create {words} x", "exists")
    taker.fails("quorate zk create /b x", "exists")
    admin.fails("quorate zk create /closed x --acl nonsense:x:r", "check the schemes")
    for user, path, data, flags in [(admin, "/a", "x", ""), (admin, "/b", "", ""), (admin, "/b/c", "x", ""), (taker, "/own", "x", ""),
                                    (admin, "/closed", "x", "--acl world:anyone:r")]:
        user.quorate(f"zk create {path} '{data}' {flags}")
        user.fails(f"quorate zk create {path} again", "exists")
        assert admin.quorate(f"zk get {path}").strip() == data
    assert [admin.quorate(f"zk get-acl {it}").strip() for it in ("/closed", "/a")] == ["world:anyone:r", "world:anyone:cdrwa"]
