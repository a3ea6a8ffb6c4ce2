"""Stock etcd clients at surviving nodes do not notice that the leader is killed or frozen (KV-4).

    etcd_failover.py --quorate target/release/quorate [--kills 2] [--freezes 1] [--pause-max-s 0.5]

In each round, etcd's Go client and clients of the JSON gateway work at both followers, and repeat no call. Half of them share a register, whose history
must be linearizable. The others make writes of every kind, whose replies would show a second application. The leader fails and returns meanwhile.
`.ci/setup-clients etcd-go` builds the Go client. The script prints the longest call, and ends with `N passed, M failed`.
"""

import argparse
import contextlib
import http.client
import json
import os
import random
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import QuorateCluster, Record, wait_until
from etcd_kill import Gateway, b64, unb64

GO_CLIENT = Path(__file__).resolve().parents[2] / "target/interop-clients/etcd-go/failover"
# The Go client's workers have lower ids.
FIRST_WORKER = 100


@dataclass
class Report:
    """What one worker has seen in one round."""

    calls: int = 0
    longest_ns: int = 0
    errors: list[str] = field(default_factory=list)
    history: list[dict[str, Any]] = field(default_factory=list)


class Worker(threading.Thread):
    """Makes one call at a time through the gateway."""

    def __init__(self, number: int, endpoint: str, prefix: str, cycle: Callable[["Worker"], None]) -> None:
        super().__init__(daemon=True)
        self.number, self.prefix, self.cycle = number, prefix, cycle
        self.gateway = Gateway(endpoint, timeout=60)
        self.report = Report()
        self.stopped = threading.Event()
        self.seen = "none"

    def run(self) -> None:
        try:
            while not self.stopped.is_set():
                self.cycle(self)
        except (OSError, http.client.HTTPException, AssertionError, KeyError) as error:
            self.report.errors.append(repr(error))

    def call(self, path: str, **body: object) -> Any:
        time.sleep(0.001)
        began = time.monotonic_ns()
        try:
            return self.gateway.call(f"/v3/{path}", body)
        finally:
            self.report.calls += 1
            self.report.longest_ns = max(self.report.longest_ns, time.monotonic_ns() - began)

    def use_register(self) -> None:
        name, value = f"{self.prefix}register", f"{self.number}.{self.report.calls}"
        put = {"key": b64(name), "value": b64(value)}
        op = {"client": self.number, "f": random.choice(["read", "write", "cas"]), "key": name, "call": time.monotonic_ns()}
        self.report.history.append(op)
        if op["f"] == "read":
            found = [unb64(kv["value"]) for kv in self.call("kv/range", key=b64(name)).get("kvs", [])]
            op["result"] = found[0] if found else None
            self.seen = found[0] if found else self.seen
        elif op["f"] == "write":
            op["value"] = value
            self.call("kv/put", **put)
        else:
            op["value"] = [self.seen, value]
            is_seen = {"key": b64(name), "target": "VALUE", "value": b64(self.seen)}
            op["result"] = self.call("kv/txn", compare=[is_seen], success=[{"request_put": put}]).get("succeeded", False)
        op["return"] = time.monotonic_ns()

    def write_once(self) -> None:
        name = f"{self.prefix}once/{self.number}.{self.report.calls}"
        key, lease = b64(name), self.call("lease/grant", TTL=60)["ID"]
        put = self.call("kv/put", key=key, lease=lease, prev_kv=True)
        assert "prev_kv" not in put, put
        deleted = self.call("kv/deleterange", key=key, prev_kv=True)
        assert [kv["version"] for kv in deleted["prev_kvs"]] == ["1"], deleted
        self.call("lock/unlock", key=self.call("lock/lock", name=key, lease=lease)["key"])
        leader = self.call("election/campaign", name=key, lease=lease, value=b64("first"))["leader"]
        self.call("election/proclaim", leader=leader, value=b64("second"))
        elected = self.call("election/leader", name=key)
        assert elected["kv"]["version"] == "2", elected
        self.call("election/resign", leader=leader)
        self.call("lease/revoke", ID=lease)
        self.call("auth/role/add", name=name)
        self.call("auth/role/delete", role=name)


@contextlib.contextmanager
def gateway_clients(prefix: str, endpoints: list[str], reports: list[Report]) -> Iterator[None]:
    tasks = [(endpoint, cycle) for endpoint in endpoints for cycle in (Worker.use_register, Worker.write_once)]
    workers = [Worker(number, endpoint, prefix, cycle) for number, (endpoint, cycle) in enumerate(tasks, FIRST_WORKER)]
    for worker in workers:
        worker.start()
    try:
        wait_until("the gateway's first replies", lambda: all(worker.report.calls for worker in workers), 60, 0.01)
        yield
    finally:
        for worker in workers:
            worker.stopped.set()
        for worker in workers:
            worker.join()
            worker.gateway.connection.close()
            reports.append(worker.report)


@contextlib.contextmanager
def go_clients(program: Path, prefix: str, endpoints: list[str], reports: list[Report]) -> Iterator[None]:
    with subprocess.Popen([program, prefix, *endpoints], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout and process.stdout.readline() == "ready\n"
        yield
        reports.extend(Report(**it) for it in json.loads(process.communicate(timeout=120)[0]))


def agreed_leader(cluster: QuorateCluster, nodes: list[int]) -> int:
    """Waits until the nodes serve, and follow the same one of them."""
    def ask() -> int | None:
        with contextlib.suppress(OSError, http.client.HTTPException):
            gateways = (Gateway(cluster.members()[node]["etcd"]) for node in nodes)
            leaders = {int(gateway.call("/v3/maintenance/status", {}).get("leader", 0)) for gateway in gateways}
            return leaders.pop() if len(leaders) == 1 and leaders <= set(nodes) else None
        return None
    return int(wait_until(f"a leader among {nodes}", ask, 60))


def kill(cluster: QuorateCluster, leader: int) -> None:
    cluster.kill(leader)
    agreed_leader(cluster, [node for node in cluster.ids if node != leader])
    cluster.start(leader)


def freeze(cluster: QuorateCluster, leader: int) -> None:
    """The other nodes close their connections to a node that is silent for over a second. Some freezes end before that."""
    os.kill(cluster.pid(leader), signal.SIGSTOP)
    try:
        agreed_leader(cluster, [node for node in cluster.ids if node != leader])
        time.sleep(random.uniform(0, 1.5))
    finally:
        os.kill(cluster.pid(leader), signal.SIGCONT)


@dataclass
class Rounds:
    """The reports of each kind of client, and the longest call of each round."""

    reports: dict[str, list[Report]] = field(default_factory=dict)
    pauses_s: list[float] = field(default_factory=list)


def play(cluster: QuorateCluster, go_client: Path, fault: Callable[[QuorateCluster, int], None], count: int) -> Rounds:
    rounds = Rounds()
    for number in range(count):
        leader, prefix = agreed_leader(cluster, cluster.ids), f"{fault.__name__}/{number}/"
        survivors = [node["etcd"] for i, node in cluster.members().items() if i != leader]
        reports: dict[str, list[Report]] = {}
        with contextlib.ExitStack() as clients:
            if go_client.exists():
                clients.enter_context(go_clients(go_client, prefix, survivors, reports.setdefault("Go", [])))
            clients.enter_context(gateway_clients(prefix, survivors, reports.setdefault("gateway", [])))
            time.sleep(random.uniform(0.05, 0.15))
            fault(cluster, leader)
            agreed_leader(cluster, cluster.ids)
        for client, own in reports.items():
            rounds.reports.setdefault(client, []).extend(own)
        rounds.pauses_s.append(max(report.longest_ns for own in reports.values() for report in own) / 1e9)
    return rounds


def no_errors(reports: list[Report]) -> str:
    errors = [error for report in reports for error in report.errors]
    assert not errors, f"{len(errors)} errors: {errors[:5]}"
    return f"{sum(report.calls for report in reports)} calls"


def linearizable(cluster: QuorateCluster, rounds: Rounds) -> str:
    history = [op for reports in rounds.reports.values() for report in reports for op in report.history]
    path = Path(cluster.place) / "history.jsonl"
    path.write_text("".join(f"{json.dumps(op)}\n" for op in history))
    checked = subprocess.run([cluster.binary, "check", path, "--model", "kv"], capture_output=True, text=True, timeout=300, check=False)
    assert history and checked.returncode == 0, checked.stdout + checked.stderr
    return f"{len(history)} operations"


def pauses(rounds: Rounds, limit_s: float | None) -> str:
    ordered = sorted(rounds.pauses_s)
    seen = f"median {ordered[len(ordered) // 2]:.2f} s, longest {ordered[-1]:.2f} s in round {rounds.pauses_s.index(ordered[-1])}"
    assert limit_s is None or ordered[-1] < limit_s, seen
    return seen


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--go-client", type=Path, default=GO_CLIENT)
    parser.add_argument("--kills", type=int, default=2)
    parser.add_argument("--freezes", type=int, default=1)
    parser.add_argument("--pause-max-s", type=float, help="fail if a call takes this long after a kill")
    args = parser.parse_args()
    record = Record()
    if not args.go_client.exists():
        record.skip("etcd's Go client", "go")
    with QuorateCluster(args.quorate) as cluster:
        wait_until("the newest formats", lambda: all(it["cluster_level"] == it["build_level"] for it in cluster.status().values()))
        for fault, count, limit_s in ((kill, args.kills, args.pause_max_s), (freeze, args.freezes, None)):
            if count == 0:
                continue
            rounds, name = play(cluster, args.go_client, fault, count), f"{count} x {fault.__name__}"
            for client, reports in rounds.reports.items():
                record.case(f"{name}, {client}: no error, no write applied twice", no_errors, reports)
            record.case(f"{name}: the history is linearizable", linearizable, cluster, rounds)
            record.case(f"{name}: pauses", pauses, rounds, limit_s)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
