"""Other people's clients work, also while the leader fails (ZK-17). The programs in clients/ also pass with Apache ZooKeeper.

The clients in C, Node and Rust are built without TLS, and kazoo's suite cannot log in, so they get the cluster of `quorate up`.
"""

import os
import re
import signal
import subprocess
from pathlib import Path

import pytest

from tests.harness import PATIENCE_S, TLS, LocalCluster, faults, run, step, tools, wait_until
from tests.harness.network import is_free

from .outside import CLIENTS, KAZOO_CONFIG, hook, installed, leader_hooks

HERE = Path(__file__).parent
KAZOO_SUITE = tools.Outside("rivals/kazoo-suite/run.sh")
KAZOO_SELECTION = "TestReconfig or TestSSLClient or SASLDigest or TestAuthentication or TestClientTransactions or TestLock or test_watchers or test_retry"
KAFKA_PROPERTIES = """broker.id=1
listeners=PLAINTEXT://127.0.0.1:9092
log.dirs=logs
zookeeper.connect={hosts}/kafka
zookeeper.ssl.client.enable=true
zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty
zookeeper.ssl.keystore.location={folder}/keystore.pem
zookeeper.ssl.truststore.location={folder}/ca.pem
zookeeper.session.timeout.ms=6000
zookeeper.connection.timeout.ms=30000
offsets.topic.replication.factor=1
offsets.topic.num.partitions=3
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
"""
long, needs = pytest.mark.long, pytest.mark.needs
pytestmark = pytest.mark.first


def java(folder, log="off"):
    return f"java -Xmx512m -XX:TieredStopAtLevel=1 -Dorg.slf4j.simpleLogger.defaultLogLevel={log} -cp '{CLIENTS / folder}/classes:{CLIENTS / folder}/jars/*'"


def pass_cases(user, command, *failures, only=""):
    with leader_hooks(user.cluster, *failures) as hooks:
        printed = user.but(variables=hooks).shell(f"{command} {user.cluster.addresses('zookeeper')} {only}")
    assert re.search(r"(?m)^[1-9]\d* passed, 0 failed", printed), printed


@needs(installed("java"))
def test_the_java_client_passes_its_cases():
    """ZK-17. Its case of ACLs needs sessions that share no identity, so they cannot show the same certificate."""
    with LocalCluster(config={"connection_threads": 2}) as cluster:
        pass_cases(cluster.admin, f"{java('java')} Basics", faults.frozen, faults.killed)


@pytest.mark.release
@needs(installed("java"))
def test_a_java_session_outlives_the_leader_over_tls(cluster):
    pass_cases(cluster.add_user("app", "zookeeper"), f"{java('java')} $CLIENT_JVMFLAGS Basics", faults.cut, faults.killed, only="outlives")


@pytest.mark.release
@needs(installed("curator"))
def test_curators_recipes_work(cluster):
    pass_cases(cluster.add_user("app", "zookeeper"), f"{java('java')} $CLIENT_JVMFLAGS Recipes", faults.killed)


@pytest.mark.release
@needs(installed("curator"))
def test_curator_learns_the_servers_of_a_cluster_without_tls():
    with LocalCluster() as cluster:
        pass_cases(cluster.admin, f"{java('java')} Recipes", only="ensemble")


@pytest.mark.parametrize(("command", "fault"), [
    pytest.param(CLIENTS / "c/basics", faults.killed, id="c", marks=needs(installed("c"))),
    pytest.param(CLIENTS / "c/basics", faults.frozen, id="c-frozen", marks=[long, needs(installed("c"))]),
    pytest.param(f"NODE_PATH={CLIENTS}/node/node_modules node {HERE}/clients/node/basics.js", faults.killed, id="node", marks=[long, needs(installed("node"))]),
    pytest.param(CLIENTS / "rust/debug/quorate-interop", faults.killed, id="rust", marks=[long, needs(installed("rust"))]),
])
def test_a_client_without_tls_passes_its_cases(command, fault):
    with LocalCluster(config={"connection_threads": 2}) as cluster:
        pass_cases(cluster.admin, command, fault)


@needs(installed("c"))
def test_the_shell_of_the_c_client_works(tmp_path):
    output = tmp_path / "output"
    commands = ["create /c", "create +e /c/e", "create +s /c/s-", "set /c hello", "get /c", "ls /c", "stat /c", "myid", "sync /c",
                "delete /c/s-0000000001", "exists /c/s-0000000001"]
    with LocalCluster(1) as cluster:
        shell = cluster.admin.spawn(f"/usr/lib/zookeeper/bin/cli_mt {cluster.addresses('zookeeper')} >{output} 2>&1", stdin=subprocess.PIPE)
        # The shell waits neither for its connection nor for replies.
        wait_until("its connection", lambda: output.exists() and "CONNECTED_STATE" in output.read_text())
        print(*commands, sep="\n", file=shell.stdin, flush=True)
        wait_until("the last reply", lambda: "Error -101 for /c/s-0000000001" in output.read_text())
        shell.communicate("quit\n", PATIENCE_S)
    for text in ("SESSION_EVENT", "name = /c\n", "name = /c/s-0000000001", "hello", "\ts-0000000001", "ephemeralOwner = 0"):
        assert text in output.read_text()


@long
@needs(installed("kafka"))
def test_a_kafka_broker_keeps_its_metadata(cluster, tmp_path):
    user = cluster.add_user("kafka", "zookeeper:/kafka").but(home=tmp_path)
    (tmp_path / "server.properties").write_text(KAFKA_PROPERTIES.format(hosts=cluster.addresses("zookeeper"), folder=user.folder))

    def start():
        broker = user.spawn(f"{java('kafka', 'info')} kafka.Kafka server.properties >>log 2>&1")
        cluster.cleanup.callback(broker.kill)
        wait_until("the broker's port", lambda: broker.poll() is not None or not is_free(9092))
        assert broker.poll() is None, (tmp_path / "log").read_text()[-4000:]
        return broker

    def ask(*requests):
        for request in requests:
            user.shell(f"{java('kafka')} Messages 127.0.0.1:9092 {request}")

    broker = start()
    ask("create first", "produce first 0 100", "consume first 100", "configure first")
    for how in (signal.SIGTERM, signal.SIGKILL):
        with step(f"the broker restarts after {how.name}"), user.zookeeper() as session:
            broker.send_signal(how)
            broker.wait(PATIENCE_S)
            # A broker exits if an ephemeral znode with its id exists.
            wait_until("the old session's end", lambda: not session.exists("/kafka/brokers/ids/1"))
            broker = start()
            ask("consume first 100")
    for fault, count in ((faults.cut, 150), (faults.killed, 200)):
        topic = fault.__name__
        with step(f"the leader is {topic}"), fault(cluster.leader()):
            ask(f"produce first {count - 50} {count}", f"create {topic}")
        ask(f"produce {topic} 0 20", f"consume {topic} 20", f"consume first {count}")
    ask("delete first")


@needs(KAZOO_SUITE, installed("kazoo-suite"))
@pytest.mark.parametrize("selection", [pytest.param(KAZOO_SELECTION, id="selection"), pytest.param("", id="all", marks=long)])
def test_kazoo_passes_its_own_suite(tmp_path, selection):
    with LocalCluster(config=KAZOO_CONFIG) as cluster, hook(lambda verb, id: getattr(cluster, verb)(cluster[int(id)])) as control:
        variables = {
            "KAZOO_VENV": f"{CLIENTS}/kazoo-suite", "KAZOO_OUT": str(tmp_path),
            # The suite lies below this checkout, whose pytest.ini is not meant for it.
            "PYTEST_ADDOPTS": f"-c {os.devnull} -o pythonpath={HERE}/kazoo_plugins -p delayed_sasl",
            "QUORATE_TLS_DIR": str(TLS), "QUORATE_TLS_HOSTS": cluster.addresses("zookeeper_tls"), "QUORATE_SASL": "1", "QUORATE_READONLY": "1",
            "QUORATE_STOP": f"{control} kill {{i}}", "QUORATE_START": f"{control} start {{i}}",
        }
        printed = run(KAZOO_SUITE.path, cluster.addresses("zookeeper"), "-k", selection, env=os.environ | variables, timeout=3600).stdout
    print(printed)
    assert int(re.findall(r"skipped=(\d+)", printed)[-1]) <= 4, "more tests are skipped than with ZooKeeper 3.8"
