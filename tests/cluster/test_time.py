"""One wrong clock changes no date, and deletes nothing early. When all clocks jump, files expire only after an operator has confirmed the time."""

import contextlib
import json
import re
import ssl
import time
from datetime import UTC, datetime

import pytest

from tests.access.authority import OPENSSL
from tests.harness import Cluster, Refused, Unknown, eventually, expect_error, faults, step, wait_until
from tests.redis.chains import retry
from tests.zookeeper import wire

from .groups import admin_at, lead

HOUR_S, DAY_S, YEAR_S = 3_600, 86_400, 365 * 86_400
# A date may be off by the time that a request takes on a busy machine.
DATE_ERROR_S_MAX = 60
# The lifetime of what must expire during a test. What is deleted through the worker stays in the trash for this long.
BRIEF_S = 2
JUMP = "the cluster's time has jumped"


@pytest.fixture
def cluster():
    def prepare(node):
        node.configure({"files.trash_ms": BRIEF_S * 1000} if node.is_worker else {"zookeeper.container_check_ms": 200})

    with Cluster(workers=1, clocks=True, config={"files.s3.expiry_pause_ms": 1000}, prepare=prepare) as cluster:
        create_bucket(cluster.any, "month", Expiration={"Days": 30}, AbortIncompleteMultipartUpload={"DaysAfterInitiation": 30})
        yield cluster


def create_bucket(node, name, key="", **rule):
    s3 = node.cluster.admin.s3(node)
    s3.create_bucket(Bucket=name)
    if key:
        s3.put_object(Bucket=name, Key=key, Body=b"x")
    s3.put_bucket_lifecycle_configuration(Bucket=name, LifecycleConfiguration={"Rules": [{"Status": "Enabled", "Filter": {}, **rule}]})


def is_near(unix_s, ahead_s=0):
    return abs(unix_s - time.time() - ahead_s) < DATE_ERROR_S_MAX


def date(ahead_s=0):
    return datetime.fromtimestamp(time.time() + ahead_s, UTC).date()


def modified_s(cluster, path):
    """None if the file does not exist."""
    try:
        return cluster.admin.webhdfs().ask("GETFILESTATUS", path)["modificationTime"] / 1000
    except Refused as refusal:
        assert refusal.status == 404
        return None


def delete_into_trash(node, path):
    with node.cluster.admin.webhdfs(node) as files:
        files.put(path, b"")
        files.call("DELETE", path, "DELETE")


def trash(cluster):
    return set(re.findall(r"/([\w-]+)$", cluster.quorate("fs trash"), re.MULTILINE))


def voter_for(node):
    return node.cluster.any if node.is_worker else node


def create_with_ttl(node, path, ttl_s):
    with wire.Connection(node.cluster.admin, node) as session:
        assert session.ask(wire.CREATE_TTL, wire.create(path, flags=5) + wire.long(ttl_s * 1000))[0] == "ok"


def writable_redis(node):
    client = node.cluster.admin.redis(node)
    retry(client.set, "ready", 1)
    return client


def restart(node, is_reboot):
    """After a reboot, the monotonic clock does not tell the node how old its stored time is."""
    # Until it has heard the others, a node with a wrong clock may refuse the certificate of the first request.
    with contextlib.suppress(Refused), faults.killed(node):
        if is_reboot:
            file = node.data_dir / "clock.json"
            file.write_text(json.dumps(json.loads(file.read_text()) | {"boot": "1"}))
    eventually(lambda: node.get("/health"), Refused, Unknown)


def set_all_clocks(cluster, ahead_s):
    def shows_it(node):
        clock = node.status()["clock"]
        return is_near(clock["unix_ms"] / 1000, ahead_s) and abs(clock["host_ahead_ms"]) < 5_000 and clock["source"] == "agreed"

    for node in cluster:
        faults.set_clock(node, ahead_s)
    wait_until("the new time on all nodes", lambda: all(map(shows_it, cluster)))


def wait_for_expiry(cluster, is_paused):
    wait_until(f"expiry with {is_paused=}", lambda: all(node.metrics()["quorate_file_expiry_paused"] == is_paused for node in cluster))


def write_lasting_things(node, name):
    """Each lasts for an hour or longer, and must get the true date."""
    cluster, admin, voter = node.cluster, node.cluster.admin, voter_for(node)
    s3, redis = admin.s3(node), writable_redis(node)
    s3.put_object(Bucket="month", Key=name, Body=b"x")
    s3.create_multipart_upload(Bucket="month", Key=name)
    assert is_near(s3.list_multipart_uploads(Bucket="month", Prefix=name)["Uploads"][0]["Initiated"].timestamp())
    admin.webhdfs(node).call("PUT", f"/folder-{name}", "MKDIRS")
    assert is_near(modified_s(cluster, f"/month/{name}")) and is_near(modified_s(cluster, f"/folder-{name}"))
    redis.set(name, "x", ex=HOUR_S)
    assert is_near(redis.expiretime(name), HOUR_S) and is_near(redis.time()[0])
    delete_into_trash(voter, f"/{name}")
    create_with_ttl(voter, f"/{name}", HOUR_S)
    admin_at(voter).shell(f"quorate invite --expires 1h; quorate user add {name} --grant status --lifetime 1d")
    assert is_near(ssl.cert_time_to_seconds(admin.shell(f"openssl x509 -noout -enddate -in {name}/user.pem").strip().removeprefix("notAfter=")), DAY_S)
    with admin.zookeeper(voter) as session:
        assert is_near(session.exists(f"/{name}").ctime / 1000)


def check_lasting_things(node, names):
    admin, voter = node.cluster.admin, voter_for(node)
    s3, redis = admin.s3(node), admin.redis(node)
    assert {it["Key"] for it in s3.list_objects_v2(Bucket="month")["Contents"]} == names
    assert {it["Key"] for it in s3.list_multipart_uploads(Bucket="month")["Uploads"]} == names
    assert trash(node.cluster) == names
    assert all(0 < redis.ttl(name) <= HOUR_S + 1 for name in names)
    with admin.zookeeper(voter) as session:
        assert all(session.exists(f"/{name}") for name in names)
    invitations = json.loads(voter.get("/invitations"))
    assert sum(0 < it["expires_unix_s"] - time.time() < HOUR_S + DATE_ERROR_S_MAX for it in invitations) == len(names), invitations


def check_brief_things(node):
    """Their end also shows that every kind of expiry has run."""
    cluster, redis, bucket = node.cluster, writable_redis(node), f"past-{time.monotonic_ns()}"
    create_bucket(node, bucket, "brief", Expiration={"Date": f"{date()}T00:00:00Z"})
    began = time.monotonic()
    redis.set("brief", "x", ex=BRIEF_S)
    delete_into_trash(cluster.workers[0], "/brief")
    create_with_ttl(voter_for(node), "/brief", BRIEF_S)

    def are_gone():
        present = [redis.exists("brief"), session.exists("/brief"), "brief" in trash(cluster)]
        assert all(present) or time.monotonic() - began > BRIEF_S - 0.1, f"something has expired early: {present}"
        return not any(present) and not modified_s(cluster, f"/{bucket}/brief")

    with cluster.admin.zookeeper(voter_for(node)) as session:
        wait_until("the end of the brief things", are_gone)


def reboot(node):
    restart(node, is_reboot=True)


def reboot_beside_one_voter(node):
    """Two voters that disagree are a majority. After the others' restarts, the node is the head of the Redis chain again."""
    others = node.cluster.others(node)
    for other, fault in zip(others, faults.in_turn(2), strict=True):
        with fault(other):
            reboot(node)
            assert is_near(node.status()["clock"]["unix_ms"] / 1000)
        eventually(lambda: [it.get("/health") for it in others], Refused, Unknown)
    for other in others:
        writable_redis(other)
        restart(other, is_reboot=False)


EVENTS = [lambda node: None, lambda node: restart(node, is_reboot=False), reboot]


@pytest.mark.needs(OPENSSL)
@pytest.mark.parametrize(("id", "events"), [
    pytest.param(1, [reboot], id="reboot"),
    *(pytest.param(id, [*EVENTS, reboot_beside_one_voter], id=f"voter{id}", marks=pytest.mark.long) for id in (1, 2, 3)),
    pytest.param(4, EVENTS, id="worker", marks=pytest.mark.long),
])
@pytest.mark.slow
def test_a_node_whose_clock_is_a_year_off_leads_and_keeps_the_true_time(cluster, id, events):
    def work(ahead_s):
        wait_until("the clock's offset", lambda: abs(node.metrics()["quorate_clock_offset_seconds"] - ahead_s) < 5)
        if not node.is_worker:
            lead(node)
        names.add(name := f"item{len(names)}")
        write_lasting_things(node, name)
        check_brief_things(node)
        check_lasting_things(node, names)

    node, names = cluster[id], {"first"}
    certificates = {it: (it.dir / "tls/member.pem").read_bytes() for it in cluster}
    write_lasting_things(cluster[1], "first")
    for direction, ahead_s in ("ahead", YEAR_S), ("behind", -YEAR_S):
        faults.set_clock(node, ahead_s)
        for number, event in enumerate(events):
            with step(f"a year {direction}, event {number}"):
                event(node)
                work(ahead_s)
        assert re.search(rf"the clock of {node} is 36\d d .* {direction}", cluster.admin.fails("quorate status --strict", code=1))
    assert all((it.dir / "tls/member.pem").read_bytes() == certificates[it] for it in cluster), "a node has renewed its certificate"
    set_all_clocks(cluster, 0)
    cluster.wait_until_healthy()
    cluster.quorate("clock")


def test_a_jump_of_all_clocks_waits_for_the_operator(cluster):
    expect_error(JUMP)
    create_bucket(cluster.any, "day", "due", Expiration={"Days": 1})
    cluster.admin.s3().put_object(Bucket="month", Key="kept", Body=b"x")
    delete_into_trash(cluster.any, "/deleted")
    set_all_clocks(cluster, 4 * DAY_S)
    wait_for_expiry(cluster, is_paused=True)
    assert "quorate clock confirm" in cluster.admin.run("quorate status").stdout
    cluster.admin.fails(f"quorate clock confirm {date()}", "more than a day from that date", code=1)
    time.sleep(2)  # Expiry gets two turns. A paused turn leaves no trace to wait for.
    assert modified_s(cluster, "/day/due") and trash(cluster) == {"deleted"}
    cluster.quorate(f"clock confirm {date(4 * DAY_S)}")
    wait_for_expiry(cluster, is_paused=False)
    wait_until("the end of the due files", lambda: not modified_s(cluster, "/day/due") and not trash(cluster))
    assert modified_s(cluster, "/month/kept")


@pytest.mark.long
def test_all_clocks_go_back_before_the_certificates_and_return(cluster):
    expect_error(JUMP)
    # A user's certificate follows the jump, and is not valid yet. A token has no dates.
    admin, cluster.admin = cluster.admin, cluster.admin.but(certificate=None)
    set_all_clocks(cluster, -40 * DAY_S)
    wait_for_expiry(cluster, is_paused=True)
    reboot(cluster[2])
    cluster.admin.webhdfs(2).put("/month/late", b"")
    assert is_near(modified_s(cluster, "/month/late"))
    set_all_clocks(cluster, 0)
    cluster.admin = admin
    wait_for_expiry(cluster, is_paused=False)
    check_brief_things(cluster[1])
    assert modified_s(cluster, "/month/late")


@pytest.mark.long
def test_an_object_expires_on_its_day(cluster):
    """Time passes in steps of less than a day, which need no confirmation. The rule's 30 days end at the next midnight."""
    cluster.admin.s3().put_object(Bucket="month", Key="object", Body=b"x")
    due_in_s = int((modified_s(cluster, "/month/object") // DAY_S + 31) * DAY_S - time.time())
    for ahead_s in *range(0, due_in_s - HOUR_S, 23 * HOUR_S), due_in_s - HOUR_S:
        set_all_clocks(cluster, ahead_s)
    time.sleep(2)  # Expiry gets two turns.
    assert modified_s(cluster, "/month/object")
    set_all_clocks(cluster, due_in_s + HOUR_S)
    wait_until("the object's end", lambda: not modified_s(cluster, "/month/object"))
