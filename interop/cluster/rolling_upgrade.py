"""Upgrades three nodes one at a time, while ZooKeeper, etcd, Redis, files, jobs and a guest are in use.

    rolling_upgrade.py --old OLD/quorate --quorate target/release/quorate

Each binary needs its own `quorate-guest` beside it. Both mixed clusters are checked twice: an old node and then a new node
leads the Raft groups, heads the Redis chain and runs the guest's primary. Each check writes through every node, reads each
write through every node, and runs a job on old and new workers. At the end, every node must return every acknowledged write.
The script ends with `N passed, M failed`.
"""

import contextlib
import json
import logging
import os
import signal
import subprocess
import sys
import tempfile
import time
import urllib.error
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import redis
from kazoo.exceptions import NodeExistsError

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "files"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "guests"))
import file_cluster
import kazoo_workload
from cluster import Record, wait_until
from etcd_kill import Gateway, b64, unb64
from etcd_workload import Caller, KeptAlive, Keys
from file_cluster import WebHdfs
from guest_cluster import ACCESS, DIRECT, EDGE_PORT, IDS, GuestCluster, Lines, arguments
from kazoo_basics import close, connect
from kazoo_failover import verify, wait_for_progress
from kazoo_workload import Sessions, Transactions, Workers

ZOOKEEPER, ETCD, GUEST, ADMIN, WEBHDFS = 2181, 2379, 7100, 8080, 9870
SERVICES = f"""
[redis]
listen = "0.0.0.0:6379"
allow_anonymous = true
[files]
listen = "0.0.0.0:{WEBHDFS}"
allow_anonymous = true
reserve_bytes = 1048576
[jobs]
slots = 1
[guests]
listen = "0.0.0.0:{EDGE_PORT}"
"""
# A request to a node that is restarting fails with one of these errors.
UNAVAILABLE = (*file_cluster.UNKNOWN, *kazoo_workload.UNKNOWN, redis.RedisError)
MAPS, WORDS = 6, 20


class MixedCluster(GuestCluster):
    """Each node runs the `old` or the `new` build. The command-line tools are those of `binary`."""

    def create_old(self, old: str) -> None:
        self.binaries = {"old": str(Path(old).resolve()), "new": self.binary}
        self.builds = dict.fromkeys(IDS, "old")
        self.binary = self.binaries["old"]
        self.folder = Path(tempfile.mkdtemp(prefix="cluster-"))
        ports = {"member": 7400, "zookeeper": ZOOKEEPER, "etcd": ETCD, "admin": ADMIN}
        members = "".join(f"[[members]]\nid = {i}\n" + "".join(f'{key} = "{self.at(i, port)}"\n' for key, port in ports.items()) for i in IDS)
        for i in IDS:
            self.quorate("format", "--dir", str(self.folder / f"n{i}"), "--cluster", "c4a1", "--node", str(i))
            (self.folder / f"n{i}.toml").write_text(f'node = {i}\ndata_dir = "n{i}"\nsegment_bytes = 4194304\n{members}{SERVICES}{ACCESS}')
        self.start(*IDS)
        self.wait_healthy()

    def at(self, i: int, port: int) -> str:
        return f"{self.address(i)}:{port}"

    def host(self, i: int) -> str:
        return self.at(i, ZOOKEEPER)

    @property
    def hosts(self) -> list[str]:
        return [self.host(i) for i in IDS]

    def start(self, *ids: int) -> None:
        for i in ids:
            # With a shared cache, one build could run the machine code that the other has compiled.
            environment = {**os.environ, "QUORATE_GUEST_CACHE": str(self.folder / f"cache-{i}-{self.builds[i]}")}
            environment.pop("QUORATE_GUEST", None)
            with self.network.at(i), (self.folder / f"n{i}.log").open("ab") as log:
                command = [self.binaries[self.builds[i]], "serve", "--config", str(self.folder / f"n{i}.toml")]
                self.processes[i] = subprocess.Popen(command, stdout=log, stderr=log, env=environment)

    def restart(self, i: int, build: str) -> None:
        process = self.processes[i]
        self.kill(i, how=signal.SIGTERM)
        assert process.returncode == 0, f"n{i} exited with {process.returncode}\n{self.logs()}"
        self.builds[i] = build
        self.start(i)
        self.wait_healthy()

    def wait_healthy(self) -> None:
        """Waits for `status --strict`, as an operator does between two nodes."""
        command, deadline = [self.binary, "status", "--strict", "--admin", self.everywhere(ADMIN)], time.monotonic() + 120
        while (done := subprocess.run(command, capture_output=True, text=True, timeout=30, check=False)).returncode != 0:
            is_running = all(process.poll() is None for process in self.processes.values())
            assert is_running and time.monotonic() < deadline, f"{done.stdout}{done.stderr}{self.logs()}"
            time.sleep(0.3)

    def ask_once(self, i: int, method: str, path: str) -> str:
        token = (self.scratch / "token").read_text().strip()
        request = urllib.request.Request(f"http://{self.at(i, ADMIN)}{path}", headers={"Authorization": f"Bearer {token}"}, method=method)
        with DIRECT.open(request, timeout=30) as reply:
            return str(reply.read().decode())

    def request_lead(self, i: int) -> bool:
        """Asks for every group to be handed to this node. Returns true if the node leads them all already."""
        try:
            return "leads every group" in self.ask_once(i, "POST", f"/lead/{i}")
        except urllib.error.HTTPError as refusal:
            # Older builds refuse if there is nothing to do.
            return b"leads every group" in refusal.read()

    def give_roles_to(self, build: str) -> int:
        """Makes one node of this build the chain's head, the leader of every group and the guest's primary."""
        self.binary = self.binaries[build]
        # A node that restarts rejoins the chain as its tail.
        for _ in IDS:
            if self.builds[head := self.chain()[0]] == build:
                break
            self.restart(head, self.builds[head])
        assert self.builds[head] == build, f"the chain's head is still n{head}"
        self.guest("move", "kv", "--to", head)
        wait_until(f"n{head} leading", lambda: self.request_lead(head), 60, 0.2)
        assert self.protected("kv")["primary"] == head
        return head

    def __str__(self) -> str:
        return ", ".join(f"n{i} {build}" for i, build in self.builds.items())


def retry(request: Callable[[], Any]) -> Any:
    """Repeats an idempotent request until the node answers."""
    deadline = time.monotonic() + 60
    while True:
        try:
            return request()
        except UNAVAILABLE:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.1)


class Store(ABC):
    """A service as a map from keys to values. Each key is written once, so a write is safe to repeat."""

    name: str

    def __init__(self, cluster: MixedCluster) -> None:
        self.cluster = cluster
        self.acknowledged: list[str] = []

    @abstractmethod
    def put(self, node: int, key: str, value: str) -> None: ...

    @abstractmethod
    def get(self, node: int, key: str) -> str | None: ...

    def value(self, key: str) -> str:
        return f"the value of {key}"

    def write(self, node: int, key: str) -> None:
        retry(lambda: self.put(node, key, self.value(key)))
        self.acknowledged.append(key)

    def expect(self, node: int, key: str) -> None:
        found = retry(lambda: self.get(node, key))
        assert found == self.value(key), f"{self.name}: n{node} returns {found!r:.100} for {key}"


class ZooKeeper(Store):
    name = "ZooKeeper"

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        self.clients = {i: connect(cluster.host(i), 30) for i in IDS}

    def put(self, node: int, key: str, value: str) -> None:
        with contextlib.suppress(NodeExistsError):
            self.clients[node].create_async(f"/{key}", value.encode()).get(timeout=10)

    def get(self, node: int, key: str) -> str | None:
        self.clients[node].sync_async("/").get(timeout=10)
        return str(self.clients[node].get_async(f"/{key}").get(timeout=10)[0].decode())


class Etcd(Store):
    name = "etcd"

    def call(self, node: int, path: str, **body: str) -> Any:
        gateway = Gateway(self.cluster.at(node, ETCD))
        with contextlib.closing(gateway.connection):
            return gateway.call(path, body)

    def put(self, node: int, key: str, value: str) -> None:
        self.call(node, "/v3/kv/put", key=b64(key), value=b64(value))

    def get(self, node: int, key: str) -> str | None:
        found = self.call(node, "/v3/kv/range", key=b64(key)).get("kvs")
        return str(unb64(found[0]["value"])) if found else None


class Redis(Store):
    name = "Redis"
    port = 6379

    def __init__(self, cluster: MixedCluster) -> None:
        super().__init__(cluster)
        self.clients = {i: cluster.client(i, 10, port=self.port, protocol=2, decode_responses=True) for i in IDS}

    def put(self, node: int, key: str, value: str) -> None:
        self.clients[node].set(key, value)

    def get(self, node: int, key: str) -> str | None:
        found: str | None = self.clients[node].get(key)
        return found


class Guest(Redis):
    """The example guest `kv` speaks the Redis protocol."""

    name = "the guest"
    port = GUEST


class Files(Store):
    name = "files"

    @contextlib.contextmanager
    def client(self, node: int) -> Iterator[WebHdfs]:
        client = WebHdfs(self.cluster.at(node, WEBHDFS), 20)
        with contextlib.closing(client.connection):
            yield client

    def value(self, key: str) -> str:
        return f"{key}\n" * 8000

    def put(self, node: int, key: str, value: str) -> None:
        with self.client(node) as client:
            client.put(f"/{key}", value.encode())

    def get(self, node: int, key: str) -> str | None:
        with self.client(node) as client:
            return client.get(f"/{key}").decode()


class Writers(Workers):
    """One thread for each node writes through that node, and reads the write back through the next node."""

    def __init__(self, store: Store) -> None:
        self.store, self.name, self.counts = store, store.name, dict.fromkeys(IDS, 0)
        Workers.__init__(self, IDS)

    def work(self, i: int, client: int) -> None:
        self.counts[client] += 1
        key = f"load-{client}-{self.counts[client]}"
        self.store.write(client, key)
        self.store.expect(IDS[(i + 1) % len(IDS)], key)
        self.stopping.wait(0.2)


class GuestCounter(Workers):
    """Counts over a single connection, which an edge of the old build keeps open throughout the upgrade."""

    name = "one connection to the guest"

    def __init__(self) -> None:
        self.count = 0
        Workers.__init__(self, [Lines("127.0.0.1", GUEST)])

    def work(self, i: int, client: Lines) -> None:
        self.count += 1
        reply = client.ask("*2\r\n$4\r\nINCR\r\n$7\r\ncounter")
        assert reply == f":{self.count}", f"increment {self.count} returned {reply}"
        self.stopping.wait(0.05)

    def verify(self, _: object) -> str:
        return f"{self.count} increments"


class Jobs:
    """Jobs that add up counts. Their map tasks are slow enough to spread over all workers."""

    def __init__(self, cluster: MixedCluster, files: Files) -> None:
        self.cluster, self.files = cluster, files
        self.outputs: dict[int, str] = {}
        for number in range(MAPS):
            files.put(1, f"input/{number}", "".join(f"word{word}\t{word}\n" for word in range(WORDS)))

    def submit(self, node: int) -> int:
        output = f"output/{len(self.outputs)}"
        places = ["--admin", self.cluster.at(node, ADMIN), "--servers", self.cluster.at(node, WEBHDFS), "--input", "/input", "--output", f"/{output}"]
        job = int(self.cluster.quorate("mr", "run", "--mapper", "sleep 1; cat", "--reducer", "builtin:sum", "--reduces", str(len(IDS)), "--detach", *places))
        self.outputs[job] = output
        return job

    def ask(self, node: int, path: str) -> Any:
        return json.loads(retry(lambda: self.cluster.ask_once(node, "GET", f"/jobs/{path}")))

    def check(self, node: int, job: int) -> set[str]:
        """Waits for the job and checks its output. Returns the builds that ran its tasks."""
        wait_until(f"the end of job {job}", lambda: self.ask(node, f"{job}?wait_ms=5000")["state"] in ("succeeded", "failed", "killed"), 180)
        assert (status := self.ask(node, str(job)))["state"] == "succeeded", status
        self.check_output(node, job)
        return {self.cluster.builds[it["node"]] for it in self.ask(node, f"{job}/attempts") if it["state"] == "won"}

    def check_output(self, node: int, job: int) -> None:
        parts = "".join(self.files.get(node, f"{self.outputs[job]}/part-{number:05}") or "" for number in range(len(IDS)))
        assert sorted(parts.splitlines()) == sorted(f"word{word}\t{word * MAPS}" for word in range(WORDS)), parts


class Upgrade:
    """Starts the load on a cluster of old nodes. Its methods are the test cases."""

    def __init__(self, cluster: MixedCluster) -> None:
        self.cluster = cluster
        cluster.run("kv", GUEST)
        cluster.start_edge("kv", GUEST)
        self.zookeeper, files = ZooKeeper(cluster), Files(cluster)
        self.stores = [self.zookeeper, Etcd(cluster), Redis(cluster), files, Guest(cluster)]
        self.jobs = Jobs(cluster, files)
        endpoints = cluster.everywhere(ETCD).split(",")
        self.writers = [Writers(store) for store in self.stores]
        self.checked_loads = [
            Sessions(cluster, "/load", 3, 30),
            Transactions(cluster, "/load", 1, 30),
            Keys([Caller(endpoints)], cluster.binaries["new"], str(cluster.folder)),
            KeptAlive([Caller(endpoints, i) for i in range(len(IDS))]),
            GuestCounter(),
        ]
        self.loads = [*self.writers, *self.checked_loads]
        wait_for_progress(self.loads)

    def replace(self, node: int) -> str:
        job = self.jobs.submit(node)
        wait_until(f"a task on n{node}", lambda: any(it["node"] == node for it in self.jobs.ask(node, f"{job}/attempts")), 60)
        self.cluster.restart(node, "new")
        self.jobs.check(node, job)
        wait_for_progress(self.loads)
        return str(self.cluster)

    def serve(self, build: str) -> str:
        leader = self.cluster.give_roles_to(build)
        job = self.jobs.submit(leader)
        for store in self.stores:
            for writer in IDS:
                store.write(writer, key := f"check-{job}-{writer}")
                for reader in IDS:
                    store.expect(reader, key)
        assert self.jobs.check(leader, job) == set(self.cluster.builds.values()), "only one build ran the job's tasks"
        wait_for_progress(self.loads)
        return f"n{leader} leads, the chain is {self.cluster.chain()}"

    def stop(self) -> None:
        for load in self.loads:
            load.stop()
        assert not (errors := [(load.name, load.errors) for load in self.loads if load.errors]), errors

    def read_all(self, store: Store) -> str:
        for node in IDS:
            for key in store.acknowledged:
                store.expect(node, key)
        return f"{len(store.acknowledged)} writes"

    def read_job_outputs(self) -> str:
        for node in IDS:
            for job in self.jobs.outputs:
                self.jobs.check_output(node, job)
        return f"{len(self.jobs.outputs)} jobs"

    def check_status(self) -> None:
        self.cluster.binary = self.cluster.binaries["new"]
        self.cluster.wait_healthy()
        assert self.cluster.protected("kv")["restarts"] == 0, "the guest has restarted"
        assert not any("differed" in log.read_text() for log in self.cluster.folder.glob("*.log")), "the guest's backup diverged"


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--old", required=True, metavar="BINARY")
    options = parser.parse_args()
    for binary in (options.old, options.quorate):
        if not Path(binary).resolve().with_name("quorate-guest").exists():
            parser.error(f"there is no quorate-guest beside {binary}")
    logging.getLogger("kazoo").setLevel(logging.ERROR)
    cluster, record = MixedCluster(options), Record()
    cluster.create_old(options.old)
    upgrade = Upgrade(cluster)
    for node in IDS:
        record.case(f"n{node} is upgraded while it runs a task", upgrade.replace, node)
        for build in sorted(set(cluster.builds.values()), reverse=True):
            if not record.failed:
                record.case(f"every service works with the {build} build in the lead", upgrade.serve, build)
        if record.failed:
            print(cluster.logs())
            return int(record.close())
    record.case("no client has failed", upgrade.stop)
    # These come first, because the leases expire once their clients have stopped.
    for load in upgrade.checked_loads:
        record.case(f"after the upgrade: {load.name}", verify, cluster, load, 1)
    for store in upgrade.stores:
        record.case(f"every node has the acknowledged writes: {store.name}", upgrade.read_all, store)
    record.case("every node has the output of every job", upgrade.read_job_outputs)
    record.case("`status --strict` succeeds, and the guest never restarted", upgrade.check_status)
    for client in upgrade.zookeeper.clients.values():
        close(client)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
