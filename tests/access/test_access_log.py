"""`quorate audit`, and the load by user."""

import collections
import contextlib
import json

import pytest
import redis

from tests.harness import MIB, QUORATE, Cluster, background, faults, step, tools, wait_until
from tests.redis.chains import create_instance, retry
from tests.redis.loads import repeating

from .probes import APP, KEY, WRONG_TOKEN, log_in, session, with_token
from .sessions import error_code

ODD = 'it\'s "odd"\n\x1b[31m\u009b\u202e<b>'
ROUNDS = 20


def lines(cluster, flags):
    return [json.loads(line) for line in cluster.quorate(f"audit --since 1h --json {flags}").split("\n") if line]


def events(cluster, flags):
    counts = collections.Counter()
    for line in lines(cluster, flags):
        counts[line["service"], line["action"], line["outcome"]] += line.get("count", 1)
    return counts


@pytest.fixture(scope="module")
def shared():
    with Cluster(1, 1) as cluster:
        cluster.admin.s3().create_bucket(Bucket="photos")
        retry(cluster.admin.redis().dbsize)
        yield cluster


def test_each_request_and_login_of_a_mixed_load_is_there_once(shared):
    user = shared.add_user("mixed", *APP, "s3:photos")
    before = events(shared, "--user mixed")

    def work(node):
        s3 = user.s3(node)
        for number in range(ROUNDS):
            s3.put_object(Bucket="photos", Key=f"{node}/{number}", Body=b"cat")
            assert error_code(s3.get_object, Bucket="other", Key="a") == "AccessDenied"
            with user.webhdfs(node) as files:
                files.ask("LISTSTATUS", "/app")
            user.request("GET", "/grants", at=node).ok()
            with user.redis(node) as client:
                client.set("app:x", number)
            with user.but(certificate=None).http("etcd", 1) as etcd:
                assert all(etcd.request("POST", "/v3/kv/range", KEY).ok() for _ in range(3))
            session(user, 1).close()

    for thread in [background(work, node) for node in (1, 2)]:
        thread.result()
    expected = dict.fromkeys([
        ("s3", "PutObject", "ok"), ("s3", "GetObject", "denied"), ("webhdfs", "LISTSTATUS", "ok"), ("admin", "GET", "ok"),
        ("redis", "login", "ok"), ("etcd", "login", "ok"), ("zookeeper", "login", "ok"),
    ], 2 * ROUNDS)
    wait_until("the logins to Redis", lambda: events(shared, "--user mixed --service redis").total() >= 2 * ROUNDS)
    assert events(shared, "--user mixed") - before == expected
    assert {line["node"] for line in lines(shared, "--user mixed --service s3")} == {1, 2}
    assert len(shared.quorate("audit --user mixed -n 7").splitlines()) == 7


def test_the_log_says_who_has_read_copied_and_deleted_an_object(shared):
    s3 = shared.add_user("reader", "s3:photos").s3()
    shared.admin.s3().put_object(Bucket="photos", Key="big", Body=bytes(40 * MIB))
    assert len(s3.get_object(Bucket="photos", Key="big")["Body"].read()) == 40 * MIB
    s3.head_object(Bucket="photos", Key="big")
    s3.get_object(Bucket="photos", Key="big")["Body"].close()
    wait_until("the end of the download", lambda: len(lines(shared, "--path photos/big")) == 4)
    s3.copy_object(Bucket="photos", Key="copy", CopySource="photos/big")
    s3.delete_objects(Bucket="photos", Delete={"Objects": [{"Key": "big"}]})
    found = lines(shared, "--path s3://photos/big")
    assert [(it["user"], it["action"], it["outcome"]) for it in found] == [
        ("admin", "PutObject", "ok"), ("reader", "GetObject", "ok"), ("reader", "HeadObject", "ok"), ("reader", "GetObject", "cut_off"),
        ("reader", "Copy.Source", "ok"), ("reader", "DeleteObjects.Key", "ok"),
    ]
    assert found[0]["received_bytes"] >= found[1]["sent_bytes"] == 40 * MIB > found[3].get("sent_bytes", 0)


def test_failed_logins_are_summed_up_and_no_secret_is_stored():
    with Cluster(1) as cluster:
        user, stranger = cluster.add_user("app", *APP, "s3"), with_token(cluster, WRONG_TOKEN)
        s3 = user.but(s3_key=(user.s3_key[0], "outdated")).s3()
        for _ in range(ROUNDS):
            assert error_code(s3.list_buckets) == "SignatureDoesNotMatch"
            for service, path in ("admin", "/status"), ("webhdfs", "/webhdfs/v1/?op=LISTSTATUS"):
                with stranger.http(service) as connection:
                    assert connection.request("GET", path).status in (401, 403)
            with with_token(cluster).http("etcd") as connection:
                assert connection.request("POST", "/v3/auth/authenticate", {"name": user.token, "password": "app"}).status != 200
            with session(stranger) as connection, contextlib.suppress(OSError):
                log_in(connection, "app", WRONG_TOKEN)
            with pytest.raises(redis.AuthenticationError):
                user.but(name=user.token, token="app").redis().ping()
        with user.but(token="").http("webhdfs") as connection:
            connection.request("GET", f"/webhdfs/v1/app?op=LISTSTATUS&delegation={user.token}").ok()
        services = ("s3", "admin", "webhdfs", "etcd", "zookeeper", "redis")
        counted = [f'quorate_failed_logins_total{{service="{it}"}}' for it in services]
        wait_until("the counters", lambda: all(cluster[1].metrics().get(it, 0) >= ROUNDS for it in counted))
        totals = [cluster[1].metrics()[it] for it in counted]
        assert len(lines(cluster, "--failed --service s3")) == 1
        cluster[1].restart()
        failed = [it for it in lines(cluster, "--failed") if it["outcome"] == "denied" and it.get("detail")]
        assert [sum(it.get("count", 1) for it in failed if it["service"] == service) for service in services] == totals
        assert {it.get("user") for it in failed if it["service"] in ("s3", "zookeeper")} == {"app"} and all(it["from"] for it in failed)
        stored = "".join(it.read_text() for it in (cluster[1].data_dir / "access").iterdir()) + cluster[1].log.read()
        assert not [secret for secret in (user.token, user.s3_key[1], WRONG_TOKEN, "outdated") if secret in stored]


def test_a_follower_gets_each_new_line_and_odd_names_stay_text(shared):
    s3 = shared.add_user("odd", "s3:photos").s3(2)
    follower = shared.admin.spawn(f"{QUORATE} audit --user odd --service s3 --follow")
    try:
        assert "reaches back" in follower.stdout.readline()
        for number in range(3):
            s3.put_object(Bucket="photos", Key=f"{ODD}{number}")
            line = follower.stdout.readline().removesuffix("\n")
            assert line.isprintable() and f"<b>{number}  (" in line, line
    finally:
        follower.kill()
    printed = shared.quorate("audit --user odd --service s3 -n 1 --json").strip()
    assert printed.isprintable() and json.loads(printed)["path"] == f"/photos/{ODD}2"


def test_the_log_is_bounded_and_says_what_it_lacks():
    with Cluster(1, 1, disks=True, config={"access_log_bytes": MIB}) as cluster, cluster.admin.http("admin", 2) as connection:
        for _ in range(1200):
            connection.request("GET", "/" + "x" * 1000)
        assert "n2 has deleted older lines" in cluster.admin.run("quorate audit").stderr
        assert sum(it.stat().st_size for it in (cluster[2].data_dir / "access").iterdir()) <= MIB
        with step("a full disk drops lines, and delays no request"):
            with faults.full_disk(cluster[2]):
                connection.request("GET", "/grants").ok()
                wait_until("the count", lambda: "n2 has dropped" in cluster.admin.run("quorate audit").stderr)
            wait_until("the line about the gap", lambda: [it for it in lines(cluster, "--user nobody") if it["action"] == "dropped"])
        with faults.killed(cluster[2]):
            cluster.admin.fails("quorate audit", "the lines of n2 are missing", code=1)
        cluster.add_user("viewer", "status").fails("quorate audit", "grant `admin`")


@pytest.mark.needs(tools.ETCDCTL)
def test_top_and_the_metrics_show_the_load_of_each_user_on_each_service(shared):
    user = create_instance(shared, "cache")
    shared.quorate("user grant cache-app s3:photos files:/load etcd:/load zookeeper:/load")
    s3, cache, files = user.s3(), user.redis(instance="cache"), user.webhdfs()
    services = {"s3", "redis@cache", "webhdfs", "etcd", "zookeeper"}

    def active():
        rows = json.loads(shared.quorate("top --users --rounds 2 --json").strip().splitlines()[-1])["users"]
        return {it["service"] for it in rows if it["user"] == user.name and all(it[key] for key in ("requests_per_s", "sent_bytes_per_s", "p99_us", "clients"))}

    with user.zookeeper() as zookeeper, repeating(
        lambda: s3.list_objects_v2(Bucket="photos"), lambda: retry(cache.set, "a", 1), lambda: files.ask("LISTSTATUS", "/load"),
        lambda: zookeeper.exists("/load/none"), lambda: user.shell("etcdctl get /load/a"),
    ):
        watcher = user.spawn("etcdctl watch /load/a")
        try:
            wait_until("all services", lambda: active() == services)
        finally:
            watcher.kill()
    metrics = collections.ChainMap(*(node.metrics() for node in shared))
    assert all(f'quorate_user_requests_total{{service="{it}",user="cache-app"}}' in metrics for it in services)
    assert metrics['quorate_user_errors_total{service="zookeeper",user="cache-app"}'] and metrics['quorate_answer_seconds_count{service="s3"}']
