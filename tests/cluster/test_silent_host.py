"""An operator works while the first of three voters is silent: it closes no connection, and answers nothing."""

import random
import time

import pytest

from tests.harness import MIB, PATIENCE_S, Cluster, faults, step, wait_until

DONE, REFUSED, WAITS = 0, 1, None
KEYS = [f"job{number}" for number in range(12)]
REPOSITORY = "--repository $PWD/backups --password-file password"

# Each row is a command, its exit code, and a part of its output. A command that WAITS is interrupted once it has printed that.
VERBS = [
    ("node remove 2", REFUSED, "nothing was changed"),
    ("node move 2 {host}:7999", REFUSED, "nothing was changed"),
    ("redis create cache --maxmemory 16M", DONE, ""),
]
OTHER_VERBS = [
    ("node remove 2 --force", REFUSED, "nothing was changed"),
    ("member remove 3", REFUSED, "nothing was changed"),
    ("node demote 2", REFUSED, ""),
    ("node list", DONE, ""),
    ("node add {host}:7998", REFUSED, "nothing was changed"),
    ("node add {host}:7998 --learner", DONE, ""),
    ("node promote 4", REFUSED, "nothing was changed"),
    ("node remove 4", DONE, ""),
    ("node lead 1", REFUSED, ""),
    ("node lead 2", DONE, ""),
    ("node drain 2", WAITS, "it holds"),
    ("node drain 2 --cancel", DONE, ""),
    ("restart", WAITS, "n1 does not answer"),
    ("restart --cancel", DONE, ""),
    ("upgrade --hold", WAITS, "n1 does not answer"),
    ("upgrade --cancel", DONE, ""),
    ("upgrade --finish", REFUSED, "n1"),
    ("config set files.dead_after_ms 20s", DONE, ""),
    ("config get", DONE, ""),
    ("config unset files.dead_after_ms", DONE, ""),
    ("clock confirm $(date -u +%F)", DONE, ""),
    ("invite", DONE, "qrt1_"),
    ("user add shop --grant etcd:/shop/ --grant zookeeper:/shop", DONE, ""),
    ("user grant shop s3:photos", DONE, ""),
    ("user key add shop", DONE, ""),
    ("user rotate shop --keep-old", DONE, ""),
    ("user rotate shop --finish", DONE, ""),
    ("user renew shop", DONE, ""),
    ("user revoke shop s3:photos", DONE, ""),
    ("user refusals shop", DONE, ""),
    ("""issuer add ci https://issuer.example --jwks <(echo '{{"keys": [{{"kty": "RSA", "n": "AQAB", "e": "AQAB"}}]}}')""", DONE, "audience"),
    ("issuer list", DONE, "ci"),
    ("user trust shop ci sub=shop", DONE, ""),
    ("login shop --to session --token-file /dev/null", REFUSED, "not a signed JWT"),
    ("user distrust shop ci", DONE, ""),
    ("user logout shop", DONE, ""),
    ("issuer remove ci", DONE, ""),
    ("audit", REFUSED, "the lines of n1 are missing"),
    ("user list", DONE, "shop"),
    ("user remove shop", DONE, ""),
    ("redis set cache --maxmemory 32M", DONE, ""),
    ("redis list", DONE, "cache"),
    ("export redis --instance cache --to cache.rdb", DONE, ""),
    ("redis delete cache --yes", DONE, ""),
    ("view list", DONE, ""),
    ("fs drain 2", WAITS, "waiting for the chunks"),
    ("fs drain 2 --cancel", DONE, ""),
    ("fs mkdir /photos", DONE, ""),
    ("fs quota /photos --space 1G", DONE, ""),
    ("fs snapshot create /photos monday", DONE, ""),
    ("fs fsck /", REFUSED, "under-replicated"),
    ("mr list", DONE, ""),
    ("guest list", DONE, ""),
    ("log skip --group kv --index 1", REFUSED, ""),
    (f"backup {REPOSITORY}", WAITS, "no replica of queue"),
    (f"restore {REPOSITORY} --path /file --as /restored", DONE, ""),
    (f"backup schedule set {REPOSITORY} --every 1d", DONE, ""),
    ("backup schedule remove", DONE, ""),
    ("backup authority keep --recovery-secret-file secret", DONE, ""),
    ("backup authority omit", DONE, ""),
    ("authority rotate", DONE, ""),
    ("authority retire", REFUSED, "n1"),
    ("authority abandon", DONE, ""),
]


def check_writes(cluster):
    with cluster.admin.redis(2) as redis, cluster.admin.webhdfs(2) as files:
        assert redis.set("key", "value")
        files.put(f"/{time.monotonic_ns()}", random.randbytes(2 * MIB), replication=2)
    cluster.admin.shell("quorate kv put key value; quorate zk set /znode value")


def check_verb(cluster, command, code, text, answer_s):
    output = cluster.dir / "output"
    with output.open("w") as file, cluster.admin.spawn("quorate " + command.format(host=cluster[2].host.address), stdout=file) as process:
        try:
            wait_until("an answer", lambda: process.poll() is not None or (code is WAITS and text in output.read_text()), answer_s)
            assert process.poll() == code and text in output.read_text()
        finally:
            process.kill()
            print(output.read_text())


@pytest.mark.parametrize(("fault", "verbs", "answer_s"), [
    pytest.param(faults.cut, VERBS, PATIENCE_S, id="cut"),
    pytest.param(faults.cut, VERBS + OTHER_VERBS, 30, id="cut-all", marks=pytest.mark.release),
    pytest.param(faults.frozen, VERBS + OTHER_VERBS, 30, id="frozen-all", marks=pytest.mark.long),
])
def test_each_verb_answers_and_the_services_keep_taking_writes(fault, verbs, answer_s):
    with Cluster(config={"files.dead_after_ms": 10_000}) as cluster:
        cluster.admin.webhdfs().put("/file", random.randbytes(2 * MIB))
        cluster.quorate("zk create /znode ''")
        check_writes(cluster)
        with step("a voter with the only replica stays"):
            cluster.quorate("redis create queue --replicas 1 --shards 3 --maxmemory 48M")
            with cluster.admin.redis(2, "queue") as queue:
                assert all(queue.set(key, key) for key in KEYS)
            cluster.admin.fails("quorate node remove 3", "last replica of the chain queue-", "quorate node drain 3", code=REFUSED)
        if verbs != VERBS:
            cluster.admin.shell(f"echo a long password for the backups >password; quorate backup {REPOSITORY}")
        cluster.wait_until_healthy()
        faults.lasting(fault, cluster[1])
        wait_until("the silence in the status", lambda: "n1 does not answer" in cluster.admin.run("quorate status").stdout)
        for command, code, text in verbs:
            with step(command):
                check_verb(cluster, command, code, text, answer_s)
                check_writes(cluster)
        with step("the silent voter leaves only by force, and with only its own shard"):
            cluster.admin.fails("quorate node remove 1", "last replica of the chain queue-", "--force", code=REFUSED)
            cluster.quorate("node remove 1 --force")
            wait_until("all shards", lambda: "data_unavailable" not in cluster[2].get("/findings"))
            with cluster.admin.redis(2, "queue") as queue:
                assert 0 < sum(queue.get(key) == key.encode() for key in KEYS) < len(KEYS)
                assert all(queue.set(key, key) for key in KEYS)
            check_writes(cluster)
