"""Logins with a token instead of a certificate, and the advice of `quorate user refusals`."""

import struct

import pytest
from botocore.exceptions import ClientError

from tests.harness import Cluster, tools, wait_until

from .probes import (
    ALERT,
    AUTH_FAILED,
    CLOSED,
    KEY,
    NO_AUTH,
    OK,
    PING,
    REFUSED,
    SERVED,
    WHO_AM_I,
    WRONG_TOKEN,
    ask,
    create,
    framed,
    get,
    http_request,
    log_in,
    outcome,
    session,
    status_at,
    wait_until_closed,
    with_token,
)


def test_zookeeper_takes_a_token(shared, admin):
    def sessions():
        return admin.request("GET", "/commands/monitor").json()["global_sessions"]

    zoe, otto, nobody = shared.add_user("zoe", "zookeeper:/zoo"), shared.add_user("otto", "etcd"), with_token(shared)
    before = sessions()
    for name, token in (("zoe", WRONG_TOKEN), ("admin", zoe.token), ("otto", otto.token)):
        with session(nobody) as stranger:
            assert [get(stranger, "/zookeeper/config"), create(stranger, "/zoo/a"), log_in(stranger, name, token)] == [NO_AUTH, NO_AUTH, AUTH_FAILED]
    # They would expire after 40 seconds anyway.
    wait_until("the end of the strangers' sessions", lambda: sessions() <= before, 30)
    with nobody.socket("zookeeper") as stranger:
        assert b"needs a user's certificate" in ask(stranger, b"srvr")
    with session(nobody) as client, session(zoe) as certified:
        assert [log_in(client, "zoe", zoe.token), create(client, "/zoo/a"), get(client, "/")] == [OK, OK, NO_AUTH]
        assert all(b"CN=zoe,O=Quorate" in ask(it, framed(struct.pack(">ii", 1, WHO_AM_I))) for it in (client, certified))
        admin.quorate("user revoke zoe zookeeper")
        wait_until_closed(client, PING)
    with session(nobody) as client:
        assert log_in(client, "zoe", zoe.token) == AUTH_FAILED


@pytest.mark.needs(tools.ETCDCTL)
def test_etcd_takes_a_token(shared):
    def read_with(token):
        return status_at(with_token(shared, token), "etcd", "POST /v3/kv/range", KEY)

    eve, olga, nobody = shared.add_user("eve", "etcd:/app/"), shared.add_user("olga", "redis"), with_token(shared)
    bare = "unset ETCDCTL_CERT ETCDCTL_KEY; etcdctl"
    login = f"{bare} --user eve:{eve.token}"
    assert "one" in eve.shell(f"{login} put /app/x one; {login} lock /app/lock true; {login} get /app/x")
    eve.fails(f"{login} get /other", "permission denied")
    eve.fails(f"{bare} --user admin:{eve.token} get /app/x", "authentication failed")
    eve.fails(f"{bare} --user olga:{olga.token} get /app/x", "permission denied")
    for command in ("get /app/x", "member list", "endpoint status", "lease grant 5", "snapshot save none.db"):
        eve.fails(f"{bare} {command}", "user name is empty")
    assert [status_at(nobody, "etcd", f"GET {it}") for it in ("/version", "/health", "/metrics")] == [200, 200, 400]
    assert [read_with(it) for it in ("", WRONG_TOKEN, olga.token)] == [400, 401, 403]
    issued = nobody.etcd().call("auth/authenticate", name="eve", password=eve.token)["token"]
    with nobody.socket("etcd") as watch:
        assert b" 200 " in ask(watch, http_request("POST /v3/watch", {"create_request": KEY}, issued))
        shared.quorate("user rotate eve --to eve")
        wait_until_closed(watch)
    assert read_with(issued) == 401


def test_the_named_grants_allow_what_was_refused(shared, admin):
    def attempts():
        done = [outcome(ray, service) for service in ("zookeeper", "etcd", "redis")]
        done += [outcome(ray, "webhdfs", 2), ray.request("GET", "/metrics").status]
        try:
            return [*done, s3.create_bucket(Bucket="pages")["ResponseMetadata"]["HTTPStatusCode"]]
        except ClientError as error:
            return [*done, error.response["ResponseMetadata"]["HTTPStatusCode"]]

    def grant(*grants):
        # The worker answers once it knows the change itself.
        admin.request("POST", "/users/ray/grant", {"grants": grants}, at=2).ok()

    def advice(after):
        assert attempts() == [after, after, REFUSED, REFUSED, 403, 403]
        listed = admin.json("user refusals ray")
        assert not listed["unanswered"]
        return {(it["service"], it["grant"]) for it in listed["refusals"]}

    ray = shared.add_user("ray")
    s3 = ray.s3(2)
    whole = {("zookeeper", "zookeeper"), ("etcd", "etcd"), ("redis", "redis"), ("webhdfs", "files"), ("s3", "s3"), ("admin port", "status")}
    wait_until("the refused logins", lambda: advice(after=CLOSED) == whole)
    grant("zookeeper:/ray", "etcd:/ray/", "redis:ray:*", "files:/ray", "s3:ray")
    scoped = {("zookeeper", "zookeeper:/app"), ("etcd", "etcd:/app/x"), ("redis", "redis:app:*"), ("webhdfs", "files:/app"), ("s3", "s3:pages")}
    with session(ray) as client:
        assert [create(client, "/app/a") for _ in range(5)] == [NO_AUTH] * 5
    assert status_at(ray, "webhdfs", "GET /webhdfs/v1/app/x?op=GETFILESTATUS", at=2) == 403
    wait_until("the refused requests", lambda: advice(after=REFUSED) == whole | scoped | {("zookeeper", "zookeeper:/app/x")})
    assert "create /app/a" in ray.quorate("user refusals ray")
    assert shared[1].log.read().count("create /app/a") in (1, 2)
    ray.fails("quorate user refusals admin", "need the grant `admin`")
    grant("status", *(it for _, it in scoped))
    assert attempts() == [SERVED] * 4 + [200] * 2
    with session(ray) as client:
        assert create(client, "/app/a") == OK


def test_a_port_can_demand_certificates():
    with Cluster(1, config={f"{it}.tls.client_certificate": "always" for it in ("zookeeper", "etcd")}) as cluster:
        for service in ("zookeeper", "etcd"):
            assert [outcome(it, service) for it in (cluster.admin.but(certificate=None), cluster.admin)] == [ALERT, SERVED]
