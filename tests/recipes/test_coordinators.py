"""Patroni, Kafka and Vault keep their locks and sessions while Quorate's leaders are killed. They need hosts of their own, at the pages' addresses."""

import contextlib
import re
import time

import pytest

from tests.harness import PATIENCE_S, TARGET, Refused, User, eventually, faults, run, tools, wait_until
from tests.harness.http import Http
from tests.manual.hosts import RECOVERY_S, PackagedCluster
from tests.manual.pages import DOCS
from tests.workloads import Workload

from .recipe import BLOCK, INSTALLED

pytestmark = [pytest.mark.long, pytest.mark.needs(tools.REAL_ROOT)]

PAGES = "".join((DOCS / "recipes" / f"{name}.md").read_text() for name in ("patroni", "kafka", "vault"))
# Longer than Patroni's `ttl`, Vault's lock and Kafka's session, so that one that is not renewed ends meanwhile.
OUTAGE_S = 35
PATRONI, POSTGRESQL, KAFKA = INSTALLED / "patroni/bin", INSTALLED / "patroni/postgresql/bin", TARGET / "interop-clients/kafka"
# PostgreSQL refuses to run as root. Patroni takes a zombie for a running server, and reaps orphans only as the first process.
CONTAINER = "unshare --pid --kill-child --mount-proc unshare --map-user=65534 --map-group=65534"
# Patroni would otherwise arm the watchdog of the machine that runs the test.
NO_WATCHDOG = "watchdog: {mode: 'off'}\n"
JAVA = ("java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{KAFKA}/classes:{KAFKA}/jars/*")


@pytest.fixture
def cluster():
    with PackagedCluster() as cluster:
        cluster.create(*map(cluster.add_host, (1, 2, 3)))
        yield cluster


def add_hosts(cluster, program, user, *numbers):
    """Each gets the folder of the page's user."""
    (command,) = re.findall(rf"^sudo quorate user add {user} .*$", PAGES, re.MULTILINE)
    cluster.seat.type(command)
    hosts = list(map(cluster.add_host, numbers))
    for host in hosts:
        cluster.seat.send(user, host, f"/etc/{program}/quorate")
    return hosts


def configuration(name, host):
    return dict(BLOCK.findall(PAGES))[name].replace("10.0.0.11", host.host.address)


def call(host, port, method, path, body=None, token=""):
    with Http(f"{host.host.address}:{port}", token=token) as connection:
        reply = connection.request(method, path, body).ok()
    return reply.json() if reply.body else None


def kill_the_leaders(cluster, check):
    for group in ("kv", "coordination"):
        with faults.killed(cluster.leader(group)):
            end = time.monotonic() + OUTAGE_S
            check()
            time.sleep(max(0, end - time.monotonic()))
        cluster.wait_until_healthy()
    check()


class Application(Workload):
    """One client of an application's server. Its connection is the server's host."""

    def __init__(self, server):
        super().__init__(server.cluster, user=User(), pause_s=1, nodes=[server.cluster.any], roaming=True)
        self.server = server

    def connect(self, user, node, timeout_s):
        return contextlib.nullcontext(self.server)


class Rows(Application):
    """A failed insert fails the test."""

    service = "postgresql"

    def sql(self, statement):
        target = f"host={self.server.host.address} user=postgres password=change-me connect_timeout=30"
        with self.cluster.workstation.host.enter():
            return run(POSTGRESQL / "psql", target, "--no-psqlrc", "--no-align", "--tuples-only", "--command", statement).stdout.splitlines()

    def prepare(self):
        self.sql("create table rows (number int primary key, value text)")

    def store(self, connection, number):
        self.sql(f"insert into rows values ({number}, '{self.record(number).decode()}')")

    def fetch(self, connection, numbers):
        return {int(number): value.encode() for number, value in (row.split("|") for row in self.sql("select * from rows"))}


class Secrets(Application):
    service, token = "vault", ""

    def prepare(self):
        call(self.server, 8200, "POST", "/v1/sys/mounts/secret", {"type": "kv"}, self.token)

    def store(self, connection, number):
        call(connection, 8200, "POST", f"/v1/secret/{number}", {"value": self.record(number).decode()}, self.token)

    def fetch(self, connection, numbers):
        return {number: call(connection, 8200, "GET", f"/v1/secret/{number}", None, self.token)["data"]["value"].encode() for number in numbers}


@pytest.mark.needs(tools.Script("tests/recipes/setup patroni", base=("micromamba",)))
@pytest.mark.parametrize(("store", "user"), [("etcd", "orders"), ("zookeeper", "billing")])
def test_patroni_keeps_its_primary_and_then_switches_over(cluster, store, user):
    primary, replica = add_hosts(cluster, "patroni", user, 11, 12)

    def start(host, name):
        host.path("/var/lib/patroni").mkdir()
        text = configuration("patroni.yml", host).replace("db1", name) + configuration(f"patroni-{store}.yml", host) + NO_WATCHDOG
        host.path("/etc/patroni/patroni.yml").write_text(text)
        host.launch("patroni", f"{CONTAINER} env PATH={POSTGRESQL}:$PATH {PATRONI}/patroni /etc/patroni/patroni.yml")

    def wait_for_members(timeline, leader, *replicas):
        def check():
            found = {it["name"]: (it["role"], it["state"], it.get("timeline")) for it in call(primary, 8008, "GET", "/cluster")["members"]}
            assert found == {leader: ("leader", "running", timeline)} | dict.fromkeys(replicas, ("replica", "streaming", timeline))

        eventually(check, seconds=RECOVERY_S)

    def check_undisturbed():
        rows.wait_for_progress()
        wait_for_members(1, "db1", "db2")

    start(primary, "db1")
    wait_for_members(1, "db1")
    start(replica, "db2")
    wait_for_members(1, "db1", "db2")
    with Rows(primary) as rows:
        kill_the_leaders(cluster, check_undisturbed)
    primary.type(f"{PATRONI}/patronictl -c /etc/patroni/patroni.yml switchover --leader db1 --candidate db2 <<<$'now\\ny'")
    wait_for_members(2, "db2", "db1")
    rows.server = replica
    rows.read_back()


@pytest.mark.needs(tools.Script(".ci/setup-clients kafka"))
def test_a_kafka_broker_keeps_its_session_and_creates_topics(cluster):
    (host,) = add_hosts(cluster, "kafka", "kafka", 11)
    user, topics = User(cluster).with_folder(cluster.seat.dir / "kafka"), []

    def session():
        with user.zookeeper(cluster.any) as client:
            registration = client.exists("/kafka/brokers/ids/1")
            return registration and registration.ephemeralOwner

    def ask(*words):
        run(*JAVA, "-Dorg.slf4j.simpleLogger.defaultLogLevel=off", "Messages", f"{host.host.address}:9092", *words)

    def fill_new_topic():
        topics.append(f"topic-{len(topics)}")
        ask("create", topics[-1])
        ask("produce", topics[-1], 0, 20)
        assert session() == first_session, "the broker has lost its session"

    host.path("/etc/kafka/server.properties").write_text(configuration("server.properties", host))
    host.launch("kafka", f"{' '.join(JAVA)} kafka.Kafka /etc/kafka/server.properties")
    first_session = wait_until("the broker's registration", session, RECOVERY_S)
    fill_new_topic()
    kill_the_leaders(cluster, fill_new_topic)
    for topic in topics:
        ask("consume", topic, 20)


@pytest.mark.needs(tools.Script("tests/recipes/setup vault", base=("micromamba",)))
def test_vault_keeps_its_active_server_and_then_hands_over(cluster):
    active, standby = add_hosts(cluster, "vault", "vault", 11, 12)

    def wait_for(host, path):
        return eventually(lambda: call(host, 8200, "GET", f"/v1/sys/{path}"), OSError, Refused, seconds=RECOVERY_S)

    def start(host):
        host.path("/etc/vault/vault.hcl").write_text(configuration("vault.hcl", host))
        server = host.launch("vault", f"{INSTALLED}/vault/bin/vault server -config /etc/vault/vault.hcl")
        wait_for(host, "seal-status")
        return server

    def check_undisturbed():
        secrets.wait_for_progress()
        leader = call(active, 8200, "GET", "/v1/sys/leader")
        assert leader["is_self"] and leader["active_time"] == active_since, "the active server has lost its lock"

    server = start(active)
    created = call(active, 8200, "PUT", "/v1/sys/init", {"secret_shares": 1, "secret_threshold": 1})
    call(active, 8200, "PUT", "/v1/sys/unseal", {"key": created["keys"][0]})
    wait_for(active, "health")
    active_since = wait_for(active, "leader")["active_time"]
    start(standby)
    call(standby, 8200, "PUT", "/v1/sys/unseal", {"key": created["keys"][0]})
    secrets = Secrets(active)
    secrets.token = created["root_token"]
    with secrets:
        kill_the_leaders(cluster, check_undisturbed)
    server.terminate()
    server.wait(PATIENCE_S)
    wait_for(standby, "health")
    secrets.server = standby
    secrets.read_back()
