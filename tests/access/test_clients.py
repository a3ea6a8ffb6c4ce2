"""Stock clients work with nothing but a user's folder, and only within the user's grants."""

import json

import pytest

from tests.harness import b64, tools, wait_until

from .probes import APP, CURL, audit_log, status_at


@pytest.fixture(scope="module")
def app(shared):
    return shared.add_user("app", *APP)


@pytest.fixture(scope="module")
def neighbour(shared):
    return shared.add_user("neighbour", "etcd:/ap/", "redis:ap:*")


@pytest.fixture(scope="module")
def whole(shared):
    return shared.add_user("whole", "etcd")


def instruction(user, program):
    return next(line.strip() for line in (user.folder / "README.txt").read_text().splitlines() if line.strip().startswith(program))


@pytest.mark.needs(tools.ETCDCTL)
def test_etcdctl_stays_within_its_prefix(admin, app, neighbour, whole):
    app.shell("etcdctl endpoint health; etcdctl put /app/x one; etcdctl lock /app/lock true")
    assert app.shell("quorate kv get /app/x; etcdctl get --prefix /app/").count("one") == 2
    lease = neighbour.shell("etcdctl lease grant 600").split()[1]
    for command in ("get --prefix /app", "put /ap/x y", f"put /app/y z --lease {lease}", f"lease revoke {lease}", "lease list", "compact 2",
                    "lock /ap/l true", "user add u:p", "watch --prefix /"):
        app.fails(f"etcdctl {command}", "permission denied")
    for command in ("snapshot save copy.db", "member remove 1"):
        whole.fails(f"etcdctl {command}", "permission denied")
    whole.shell("etcdctl compact 2")
    admin.shell("etcdctl snapshot save copy.db")


@pytest.mark.needs(tools.ETCDCTL)
def test_a_revoked_prefix_takes_its_leases_and_lock_waiters(shared, whole):
    tenant = shared.add_user("tenant", "etcd:/kept/", "etcd:/lost/")
    kept, lost, waiting = (tenant.shell("etcdctl lease grant 600").split()[1] for _ in range(3))
    tenant.shell(f"etcdctl put /kept/k v --lease {kept}; etcdctl put /lost/lock/holder v --lease {lost}")
    with tenant.etcd() as waiter, whole.etcd() as observer:
        waiter.connection.request("POST", "/v3/lock/lock", json.dumps({"name": b64("/lost/lock"), "lease": int(waiting, 16)}))
        wait_until("a waiter for the lock", lambda: len(observer.get_prefix("/lost/lock/")) == 2)
        shared.quorate("user revoke tenant etcd:/lost/")
        wait_until("the end of the waiter", lambda: len(observer.get_prefix("/lost/lock/")) == 1)
    for command in (f"revoke {lost}", f"timetolive --keys {lost}"):
        tenant.fails(f"etcdctl lease {command}", "permission denied")
    tenant.fails(f"etcdctl lease keep-alive --once {lost}", "lease not found")
    tenant.shell(f"etcdctl lease keep-alive --once {kept}; etcdctl lease revoke {kept}")


@pytest.mark.needs(tools.ETCDCTL)
def test_the_grant_etcd_locks_nobody_out(shared, admin, whole):
    for command in ("user add root:hunter2", "role add root", "user grant-role root root", "auth enable"):
        whole.fails(f"etcdctl {command}", "permission denied")
        admin.shell(f"etcdctl {command}")
    admin.shell("etcdctl get k; etcdctl auth disable")
    alarm = {"action": "ACTIVATE", "memberID": 1, "alarm": "NOSPACE"}
    assert [status_at(it, "etcd", "POST /v3/maintenance/alarm", alarm) for it in (whole, admin)] == [403, 200]
    whole.shell("etcdctl alarm disarm")
    entries = {f"{it['user']}: {it['action']}" for it in audit_log(shared[1])}
    assert {"admin: etcd user add root", "admin: etcd auth enable", "admin: etcd alarm raise NOSPACE", "whole: etcd alarm disarm NOSPACE"} <= entries
    assert "hunter2" not in str(audit_log(shared[1]))


@pytest.mark.needs(tools.REDIS)
def test_redis_cli_stays_within_its_prefix(app, neighbour):
    def redis_cli(user, command):
        return user.shell(instruction(user, "redis-cli").removesuffix("ping") + command)

    wait_until("the neighbour's key", lambda: redis_cli(neighbour, "set ap:kept 1").startswith("OK"))
    for command, expected in [
        ("set app:x 1", "OK"), ("acl whoami", "app"), ("eval \"return redis.call('incr', 'app:x')\" 0", "2"),
        ("set ap:x 1", "NOPERM"), ("keys '*'", "app:"), ("swapdb 0 1", "NOPERM"), ("sort app:l by 'ap:*'", "ERR BY"),
        ("eval \"return redis.call('get', 'ap:x')\" 0", "ERR The user"), ("config get maxmemory-policy", "maxmemory-policy"),
        ("eval \"return redis.call('flushall')\" 0", "OK"), ("dbsize", "0"),
    ]:
        assert redis_cli(app, command).startswith(expected), command
    assert redis_cli(neighbour, "keys '*'").split() == ["ap:kept"]


@pytest.mark.needs(tools.ZKCLI)
def test_zkcli_stays_within_its_subtree(app):
    # Debian's package leaves a part of Netty, which TLS needs, off the class path.
    jars = ":".join(f"/usr/share/java/{it}.jar" for it in ("zookeeper", "netty-codec", "netty-resolver", "netty-transport-native-unix-common"))
    script = f"export JVMFLAGS='-XX:TieredStopAtLevel=1 -cp {jars}'; {instruction(app, 'zkCli.sh')} 2>&1"
    output = app.run(script, input="create /app\ncreate /app/x one\ncreate /apple\nquit\n").stdout
    assert "Created /app/x" in output and "Insufficient permission : /apple" in output
    assert "one" in app.quorate("zk get /app/x")


@pytest.mark.needs(CURL)
def test_an_s3_key_opens_only_its_bucket_and_ends_with_its_user(shared, app):
    def status(user, method, path):
        sign = '--aws-sigv4 aws:amz:us-east-1:s3 -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" -H x-amz-content-sha256:UNSIGNED-PAYLOAD'
        curl = f'curl -s -o /dev/null -w "%{{http_code}}" --cacert "$AWS_CA_BUNDLE" {sign} -X {method} -H content-length:0'
        return int(user.shell(f'{curl} "$AWS_ENDPOINT_URL{path}"'))

    sam = shared.add_user("sam", "s3:photos")
    assert [status(sam, "PUT", path) for path in ("/photos", "/photos/a", "/photos2")] == [200, 200, 403]
    assert [status(user, "GET", "/photos/a") for user in (sam, app)] == [200, 403]
    for change in ("remove sam", "add sam --inherit --grant admin --to namesake"):
        shared.quorate(f"user {change}")
        assert status(sam, "GET", "/photos/a") == 403
