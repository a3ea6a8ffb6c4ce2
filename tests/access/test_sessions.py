"""Sessions and credentials that expire, at every port."""

import itertools
import json
import time

import pytest
import redis

from tests.harness import Cluster, eventually, faults, step, wait_until
from tests.redis.chains import create_instance, retry, settled

from .issuer import OPENSSL, Issuer
from .probes import KEY, OK, PING, ask, http_request, log_in, redis_login, session, wait_until_closed
from .sessions import GRANTS, ROLE, Session, assume_role, aws, error_code, served

pytestmark = pytest.mark.needs(OPENSSL)
AT_WORKER = {"s3", "redis", "webhdfs", "admin"}
AT_VOTER = AT_WORKER | {"etcd", "zookeeper"}
numbers = itertools.count()


@pytest.fixture(scope="module")
def issuer(tmp_path_factory):
    return Issuer(tmp_path_factory.mktemp("issuer"))


@pytest.fixture(scope="module")
def shared(issuer):
    """A node that is cut off serves reads of its own state for a second, instead of the usual minute."""
    with Cluster(workers=1, config={"stale_users_max_ms": 1000}) as cluster:
        cluster.admin.s3().create_bucket(Bucket="photos")
        retry(cluster.admin.redis().dbsize)
        cluster.quorate(f"issuer add ci {issuer.flags}")
        yield cluster


def new_user(cluster, *grants):
    user = cluster.add_user(f"u{next(numbers)}", *(grants or GRANTS))
    cluster.quorate(f"user trust {user.name} ci sub=job")
    return user


def logged_in(user, issuer, flags=""):
    folder = user.home / f"session-{next(numbers)}"
    user.cluster.quorate(f"login {user.name} --token-file {issuer.token_file()} --to {folder} {flags}")
    return Session.of_folder(user.cluster, user.name, folder)


def reasons(cluster, name):
    return {json.loads(line).get("detail") for line in cluster.quorate(f"audit --failed --since 1h --user {name} --json").splitlines()}


def expired(user, issuer):
    it = logged_in(user, issuer, "--lifetime 1s")
    time.sleep(1)
    return it


def then(*commands, is_assumed=False):
    def make(user, issuer):
        it = assume_role(user, user.cluster[4]) if is_assumed else logged_in(user, issuer)
        assert served(it, user.cluster[1]) == AT_VOTER
        for command in commands:
            user.cluster.quorate(command.format(name=user.name, folder=user.folder, flags=issuer.flags))
        return it

    return make


def altered(user, issuer):
    it = logged_in(user, issuer)
    head, _, signature = it.token.split(".")
    return it.but(token=".".join([head, logged_in(user, issuer).token.split(".")[1], signature]))


ONLY_A = {"Statement": [{"Effect": "Allow", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::photos/a/*"}]}
# How the session is made, the ports that must serve it, and the reason in the log.
CASES = {
    "from an issuer": (logged_in, AT_VOTER, None),
    "from a key": (lambda user, _: assume_role(user, user.cluster[4]), AT_VOTER, None),
    "narrowed": (lambda user, _: assume_role(user, policy=ONLY_A), {"s3"}, "a session with a policy works only for S3"),
    "without its secret": (lambda *both: logged_in(*both).but(secret="0" * 40), set(), "the session's secret is wrong"),
    "altered": (altered, set(), None),
    "expired": (expired, set(), "the session has expired"),
    "logged out": (then("user logout {name}"), set(), "the session's user has been logged out"),
    "its key rotated": (then("user rotate {name} --to {folder}", is_assumed=True), set(), "the session's credential or trust rule has ended"),
    "its rule added again": (then("user distrust {name} ci", "user trust {name} ci sub=job"), set(), "the session's credential or trust rule has ended"),
    "its issuer added again": (then("issuer remove ci", "issuer add ci {flags}"), set(), "the session's credential or trust rule has ended"),
    "its user added again": (then("user remove {name}", "user add {name} --inherit --grant admin --to {folder}-2"), set(), "the session's user has been removed"),
}


@pytest.mark.parametrize("case", CASES)
def test_each_port_serves_exactly_the_valid_sessions(shared, issuer, case):
    make, expected, reason = CASES[case]
    it = make(new_user(shared), issuer)
    assert (served(it, shared[2]), served(it, shared[4])) == (expected, expected & AT_WORKER)
    assert reason is None or reason in reasons(shared, it.name)


@pytest.mark.slow
def test_a_node_that_is_cut_off_serves_no_session_that_has_ended(shared, issuer):
    sessions = [logged_in(new_user(shared), issuer) for _ in range(2)]
    assert all(served(it, shared[3]) == AT_VOTER for it in sessions)
    with faults.partitioned(shared[3]):
        shared.leader("system")
        for it, action in zip(sessions, ("logout", "distrust"), strict=True):
            eventually(lambda it=it, action=action: shared.admin.request("POST", f"/users/{it.name}/{action}", {"issuer": "ci"}, at=1).ok())
        time.sleep(1)
        assert [served(it, shared[3], is_cut_off=True) for it in sessions] == [set(), set()]
    shared.wait_until_healthy()
    assert served(sessions[0], shared[3]) == set()


def test_a_connection_ends_with_its_session_unless_it_has_logged_in_again(shared, issuer):
    user = new_user(shared)
    lasting, brief = logged_in(user, issuer), logged_in(user, issuer, "--lifetime 5s")

    def connect():
        zookeeper, etcd = session(brief.user, 1), brief.user.socket("etcd", 1)
        assert log_in(zookeeper, user.name, brief.user.token) == OK
        assert ask(etcd, http_request("POST /v3/kv/range", KEY, brief.user.token)).startswith(b"HTTP/1.1 200")
        return zookeeper, etcd, redis_login(brief.user, 4)

    ending, (_, etcd, redis_connection) = connect(), connect()
    again = http_request("POST /v3/kv/range", KEY, lasting.user.token)
    assert ask(etcd, again).startswith(b"HTTP/1.1 200") and ask(redis_connection, f"AUTH {lasting.user.token}\r\n".encode()) == b"+OK\r\n"
    for connection, keepalive in zip(ending, (PING, b"", b"PING\r\n"), strict=True):
        wait_until_closed(connection, keepalive)
    time.sleep(0.5)
    assert ask(etcd, again).startswith(b"HTTP/1.1 200") and ask(redis_connection, b"PING\r\n") == b"+PONG\r\n"


def test_a_session_of_shards_outlasts_a_change_of_them_and_is_recorded_once(shared):
    user = create_instance(shared, "wide", "--shards 2 --maxmemory 16M")
    shared.quorate(f"user grant {user.name} s3:photos")
    settled(shared, "wide")
    it = assume_role(user)
    client = it.user.redis(shared[4], "wide", single_connection_client=True)
    assert all(client.set(key, 1) for key in "abc")
    shared.quorate("redis set wide --shards 1")
    assert client.get("a") == b"1"
    time.sleep(0.5)
    lines = shared.quorate(f"audit --service redis --user {user.name} --json").splitlines()
    assert [(line["service"], line["credential"], line["subject"]) for line in map(json.loads, lines)] == [("redis@wide", it.access_key, "tool")]
    shared.quorate(f"user logout {user.name}")
    with pytest.raises(redis.RedisError):
        client.get("a")
    shared.quorate("redis delete wide --yes")


def test_a_session_gets_no_successor_and_no_more_than_its_user(shared, issuer):
    user, other = new_user(shared, "admin"), new_user(shared)
    it = logged_in(user, issuer)
    assert it.aws("sts").get_caller_identity()["UserId"] == user.name
    assert error_code(it.aws("sts").assume_role, RoleArn=ROLE + user.name, RoleSessionName="next") == "AccessDenied"
    for action in "rotate", "renew", "keys", "trust":
        assert b"successor" in it.user.request("POST", f"/users/{user.name}/{action}").body
    sts = aws(shared, "sts", key=other.s3_key)
    assert error_code(sts.assume_role, RoleArn=ROLE + user.name, RoleSessionName="up") == "AccessDenied"
    assert error_code(sts.assume_role, RoleArn="arn:xxx:xxx:xxx:xxxxxxxxxx", RoleSessionName="up") == "none"
    assert error_code(sts.assume_role, RoleArn=ROLE + other.name, RoleSessionName="up", PolicyArns=[{"arn": ROLE + "readers"}]) == "ValidationError"
    everything = assume_role(other, policy={"Statement": [{"Effect": "Allow", "Action": "*", "Resource": "*"}]})
    assert error_code(everything.aws().create_bucket, Bucket="more") == "AccessDenied"
    it.user.request("POST", f"/users/{user.name}/logout").ok()


def test_a_policy_narrows_an_administrator_and_a_public_bucket(shared):
    admin = shared.admin.s3()
    admin.create_bucket(Bucket="open")
    public = {"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::open/*"}]}
    admin.put_bucket_policy(Bucket="open", Policy=json.dumps(public))
    for bucket, key in ("open", "x"), ("photos", "t/1"), ("photos", "t/secret"), ("photos", "u/1"):
        admin.put_object(Bucket=bucket, Key=key, Body=b"data")
    s3 = assume_role(shared.admin, policy={"Version": "2012-10-17", "Statement": [
        {"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"], "Resource": "arn:aws:s3:::photos/t/*"},
        {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::photos", "Condition": {"StringLike": {"s3:prefix": "t/*"}}},
        {"Effect": "Deny", "Action": "s3:*", "Resource": ["arn:aws:s3:::photos/t/secret", "arn:aws:s3:::other/*"]},
        {"Effect": "Allow", "Action": "kms:Decrypt", "Resource": "arn:aws:kms:us-east-1:1:key/*"},
    ]}).aws()
    assert s3.get_object(Bucket="photos", Key="t/1")["Body"].read() == b"data" and s3.list_objects_v2(Bucket="photos", Prefix="t/")["KeyCount"] == 2
    for request, arguments in [
        (s3.get_object, {"Bucket": "photos", "Key": "u/1"}), (s3.get_object, {"Bucket": "photos", "Key": "t/secret"}),
        (s3.get_object, {"Bucket": "open", "Key": "x"}), (s3.list_objects_v2, {"Bucket": "photos"}), (s3.list_buckets, {}),
        (s3.delete_bucket_policy, {"Bucket": "open"}), (s3.copy_object, {"Bucket": "photos", "Key": "t/2", "CopySource": "photos/u/1"}),
    ]:
        assert error_code(request, **arguments) == "AccessDenied", arguments
    deleted = s3.delete_objects(Bucket="photos", Delete={"Objects": [{"Key": "u/1"}, {"Key": "t/none"}]})
    assert [it["Key"] for it in deleted["Errors"]] == ["u/1"]
    with step("a presigned URL works, and shows only the token"), shared.admin.but(token="").http("s3") as connection:
        target = s3.generate_presigned_url("get_object", {"Bucket": "photos", "Key": "t/1"}).removeprefix(shared.admin.url("s3"))
        assert connection.request("GET", target).body == b"data"


def test_the_folder_of_a_login_works_with_the_commands(shared, issuer, tmp_path):
    user = new_user(shared)
    shared.admin.fails(f"quorate login {user.name} --token-file {issuer.token_file()} --to {user.folder}", "stored credentials")
    variables = {"QUORATE_ADMIN_CA": str(user.ca), "QUORATE_CLUSTER": shared.admin.url("admin", 4)}
    user.but(folder=None, home=tmp_path, variables=variables).quorate(f"login {user.name} --token-file {issuer.token_file()}")
    person = user.but(folder=tmp_path / user.name, home=tmp_path)
    for _ in range(2):
        person.shell("quorate status && quorate kv put /app/a 1 && quorate zk ls /app && quorate fs mkdir notes")
        person.quorate(f"user logout {user.name}")
        person.fails("quorate kv get /app/a", "quorate")
        person.quorate(f"login {user.name} --token-file {issuer.token_file()}")


def test_an_administrators_session_applies_a_file_with_a_bucket(shared, issuer, tmp_path):
    user = new_user(shared)
    shared.quorate(f"user grant {user.name} admin")
    shared.quorate(f"login {user.name} --token-file {issuer.token_file()} --to {tmp_path}/session")
    (tmp_path / "app.toml").write_text("[buckets.applied]\nversioning = true\n")
    shared.quorate(f"apply {tmp_path}/app.toml --cluster {tmp_path}/session")
    assert user.s3().get_bucket_versioning(Bucket="applied")["Status"] == "Enabled"
    assert shared.admin.shell(f". {tmp_path}/session/s3.env; . {user.folder}/s3.env; echo ${{AWS_SESSION_TOKEN-none}}") == "none\n"


def test_stored_credentials_end_when_they_expire(shared, tmp_path):
    shared.quorate(f"user add brief --expires 9s --to {tmp_path}/brief " + " ".join(f"--grant '{it}'" for it in GRANTS))
    user = shared.admin.but(name="brief", home=tmp_path).with_folder(tmp_path / "brief")
    key = shared.admin.json("user key add brief --expires 2s")
    user.fails("quorate user rotate brief --expires never", "needs the grant `admin`")
    user.quorate("user rotate brief")
    user = user.reloaded()
    connection, child = redis_login(user), assume_role(user)
    wait_until("the warning", lambda: "a credential of user brief" in shared.admin.run("quorate status").stdout)
    wait_until_closed(connection, b"PING\r\n")
    assert served(child, shared[1]) == set() and user.request("GET", "/grants").status == 401
    for expired_key in user.s3_key, (key["access_key"], key["secret_key"]):
        assert error_code(user.but(s3_key=expired_key).s3().list_buckets) == "InvalidAccessKeyId"
    assert "the credential has expired" in reasons(shared, "brief") and "the credential ended" in shared.quorate("user list")
    shared.quorate(f"user rotate brief --expires never --to {user.folder}")
    user.reloaded().s3().list_buckets()
    shared.quorate("user remove brief")
