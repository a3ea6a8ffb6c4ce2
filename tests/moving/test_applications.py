"""Kafka, Kubernetes and Celery move into one cluster, one after the other, with the recipes' users and files. The first two then move back."""

import contextlib
import json
import re
import signal
import subprocess
import time
from pathlib import Path

import pytest

from tests.harness import Cluster, run, step, tools
from tests.manual.private import private
from tests.recipes.recipe import Recipe
from tests.recipes.test_celery import SUMS, evaluate, results, submit
from tests.recipes.test_coordinators import JAVA, configuration
from tests.recipes.test_kubernetes import KUBECTL, prepare_api_server
from tests.redis.dataset import real_redis
from tests.zookeeper.apache import Apache

from .originals import apache_from, real_etcd

pytestmark = [pytest.mark.long, pytest.mark.needs(
    tools.REAL_ROOT, tools.ZKCLI, tools.ETCD, tools.ETCDCTL, tools.REDIS, tools.Script(".ci/setup-clients kafka"),
    tools.Script("tests/recipes/setup kubernetes", base=("micromamba",)), tools.Script("tests/recipes/setup celery"),
)]
MESSAGES = f"{' '.join(JAVA).replace('*', chr(92) + '*')} -Dorg.slf4j.simpleLogger.defaultLogLevel=off Messages 127.0.0.1:9092"


@contextlib.contextmanager
def timed(what):
    step(what)
    began = time.monotonic()
    yield
    print(f"{what}: {time.monotonic() - began:.2f} s")


class Kafka:
    def __init__(self, cluster):
        self.host, self.topics = Recipe("celery", cluster), []
        cluster.admin.shell("quorate user add kafka --grant zookeeper:/kafka --to /etc/kafka/quorate")
        page = re.sub(r"10\.0\.0\.([123])\b", lambda voter: cluster[int(voter[1])].host.address, configuration("server.properties", cluster[1]))
        self.settings = re.sub(r"listeners=.*", "listeners=PLAINTEXT://127.0.0.1:9092", page)

    def serving(self, original=None):
        text = self.settings if not original else re.sub(r"zookeeper\..*\n", "", self.settings) + f"zookeeper.connect={original}/kafka\n"
        Path("/etc/kafka/server.properties").write_text(text)
        command = MESSAGES.split(" -Dorg")[0] + " kafka.Kafka /etc/kafka/server.properties"
        return self.host.serving(command, ready="exec 3<>/dev/tcp/127.0.0.1/9092")

    def work(self):
        self.topics.append(f"topic-{len(self.topics)}")
        self.host.run(f"{MESSAGES} create {self.topics[-1]}; {MESSAGES} produce {self.topics[-1]} 0 20")
        for topic in self.topics:
            self.host.run(f"{MESSAGES} consume {topic} 20")


class Kubernetes:
    def __init__(self, cluster):
        self.host, self.names = Recipe("kubernetes", cluster), []
        self.host.add_user("prod", "/etc/kubernetes/quorate")
        self.command = prepare_api_server(self.host)

    def serving(self, original=None, prefix="/prod"):
        command = self.command
        if original:
            command = re.sub(r" --etcd-(servers|cafile|certfile|keyfile|prefix)=\S+", "", command) + f" --etcd-servers=http://{original} --etcd-prefix={prefix}"
        return self.host.serving(command, ready=f"{KUBECTL} get --raw /readyz", stop=signal.SIGKILL)

    def work(self):
        self.names.append(f"map-{len(self.names)}")
        self.host.run(f"{KUBECTL} -n kube-public create configmap {self.names[-1]}")

        def cached():
            listing = json.loads(self.host.run(f"{KUBECTL} get --raw '/api/v1/namespaces/kube-public/configmaps?resourceVersion=0'"))
            return sorted(item["metadata"]["name"] for item in listing["items"])
        self.host.wait_until("all objects in the watch cache", lambda: cached() == self.names)


def move_celery(cluster, directory):
    recipe = Recipe("celery", cluster)

    def worker():
        return recipe.serving(recipe.block("worker"), ready="celery --app tasks inspect ping --timeout 5")

    with real_redis(directory) as source:
        task = recipe.block("tasks.py").partition("@app.task")
        (recipe.home / "tasks.py").write_text(f"from celery import Celery\napp = Celery('tasks', broker='redis://{source}', backend='redis://{source}')\n{task[1]}{task[2]}")
        with cluster.admin.spawn(f"quorate import redis --live {source} --follow --instance tasks", stdin=subprocess.PIPE) as process:
            assert "following" in process.stdout.readline()
            with worker():
                finished = submit(recipe, "celery")
                assert results(recipe, finished) == SUMS
                waiting = submit(recipe, "backlog")
            with timed("Celery's cut-over"):
                output, _ = process.communicate("\n")
            assert process.returncode == 0, output
    recipe.blocks["user"] = recipe.blocks["user"].splitlines()[1]
    recipe.add_user("celery", "/etc/celery/quorate")
    recipe.write_file("tasks.py")
    with worker():
        assert evaluate(recipe, "app.control.add_consumer('backlog', reply=True, timeout=120, limit=1)")
        assert results(recipe, finished + waiting) == SUMS + SUMS


def test_three_applications_move_in_and_two_move_back():
    with private("/etc", "/tmp", "/var/lib", "/var/log"), Cluster() as cluster, contextlib.ExitStack() as running:
        work, kafka, kubernetes = cluster.dir, Kafka(cluster), Kubernetes(cluster)

        def session():
            with cluster.admin.zookeeper() as zk:
                return zk.exists("/kafka/brokers/ids/1").ephemeralOwner

        with Apache() as source:
            with kafka.serving(source.host):
                kafka.work()
            with timed("Kafka's import"):
                print(cluster.quorate(f"import zookeeper --live {source.host} --discard-ttls --znode /kafka"))
        running.enter_context(kafka.serving())
        kafka.work()
        first_session = session()

        with real_etcd(work / "etcd") as source:
            with kubernetes.serving(source, "/registry"):
                kubernetes.work()
            with timed("Kubernetes' import"):
                run("etcdctl", "--endpoints", source, "snapshot", "save", work / "etcd.db")
                print(cluster.quorate(f"import etcd --from {work}/etcd.db --prefix /registry/ --as /prod/"))
        running.enter_context(kubernetes.serving())
        kubernetes.work()

        move_celery(cluster, work)
        kafka.work()
        kubernetes.work()
        assert session() == first_session
        running.close()

        with timed("both exports"):
            cluster.admin.shell(f"quorate export zookeeper --znode /kafka --to {work}/kafka; quorate export etcd --prefix /prod/ --to {work}/prod.db")
        with apache_from(work / "kafka") as back, kafka.serving(back.host):
            kafka.work()
        with real_etcd(work / "back", work / "prod.db") as back, kubernetes.serving(back):
            kubernetes.work()
