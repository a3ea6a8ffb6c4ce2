"""Eight shards on three voters and nine workers, through kills, the loss of a whole shard, a drain and a new worker.

    shards.py --quorate target/release/quorate [--kills 100] [--seed 1]

Clients append unique numbers to lists in all shards and read whole lists, as in faults.py, and `quorate check` judges each
list's history. Half of the clients follow the map of slots; the others send every key to one node.
The script ends with `N passed, M failed`.
"""

import argparse
import contextlib
import itertools
import json
import os
import random
import signal
import statistics
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import redis
from faults import OPERATIONS_PER_LIST, append, read
from instance_cluster import REDIS, InstanceCluster, Record, eventually, namespaces, refusal, tag_of, wait_until

NAME, SHARDS, VOTERS, WORKERS, CLIENTS = "wide", 8, {1, 2, 3}, 9, 6


class Load:
    def __init__(self, cluster: InstanceCluster, url: str) -> None:
        self.cluster, self.url = cluster, url
        self.tags = [tag_of(it) for it in cluster.instances.settled(NAME)["shards"]]
        self.history: dict[int, dict[str, Any]] = {}
        self.numbers = itertools.count()
        self.errors: Counter[str] = Counter()
        # For each shard, when the latest acknowledged write began.
        self.written = [0] * SHARDS
        self.nodes = cluster.running()
        self.stopped, self.threads = threading.Event(), ThreadPoolExecutor(CLIENTS)
        self.clients = [self.threads.submit(self.run, number % 2 == 0) for number in range(CLIENTS)]

    def run(self, follows_the_map: bool) -> None:
        while not self.stopped.wait(0.05):
            try:
                self.visit(random.choice(self.nodes), follows_the_map)
            except redis.RedisError as error:
                self.errors[type(error).__name__] += 1

    def visit(self, first: int, follows_the_map: bool) -> None:
        """Makes some calls, up to the first error."""
        with contextlib.ExitStack() as stack:
            clients: dict[int, Any] = {}

            def client(node: int) -> Any:
                if node not in clients:
                    clients[node] = stack.enter_context(self.cluster.client(self.url, node, socket_timeout=20))
                    clients[node].ping()
                return clients[node]

            nodes = [row[2][1] - REDIS + 1 for row in sorted(client(first).execute_command("CLUSTER", "SLOTS"))] if follows_the_map else [first] * SHARDS
            for _ in range(300):
                if self.stopped.wait(random.uniform(0, 0.04)):
                    return
                shard = random.randrange(SHARDS)
                self.call(client(nodes[shard]), random.choice(("append", "read")), shard)

    def call(self, client: Any, verb: str, shard: int, key: str | None = None) -> None:
        number = next(self.numbers)
        key = key or f"{self.tags[shard]}{number // (OPERATIONS_PER_LIST * SHARDS)}"
        self.history[number] = operation = {"client": number, "f": verb, "key": key, "call": (began := time.monotonic_ns())}
        try:
            if verb == "append":
                operation["value"] = number
                append(client, key, number)
                self.written[shard] = max(self.written[shard], began)
            else:
                operation["result"] = read(client, key, number) or None
        except redis.ResponseError:
            # Cluster clients repeat a refused write, so it must not take effect: the checker rejects a read that returns it.
            del self.history[number]
            raise
        operation["return"] = time.monotonic_ns()

    def wait_for_writes(self) -> float:
        """Seconds until every shard has acknowledged a write that began after this call."""
        began = time.monotonic_ns()
        wait_until("a write to every shard", lambda: min(self.written) > began or any(it.done() and not it.result() for it in self.clients), 120)
        return (time.monotonic_ns() - began) / 1e9

    def judge(self) -> str:
        self.stopped.set()
        for client in self.clients:
            client.result()
        reader = self.cluster.client(self.url)
        for key in {it["key"] for it in self.history.values()}:
            self.call(reader, "read", 0, key)
        path = self.cluster.dir / "history.jsonl"
        path.write_text("".join(json.dumps(it) + "\n" for it in self.history.values()))
        self.cluster.quorate("check", str(path))
        done = Counter(it["f"] if "return" in it else "unknown" for it in self.history.values())
        assert done["append"] and done["read"]
        return f"{done['append']} acknowledged writes, {done['read']} reads, {done['unknown']} unknown; errors: {dict(self.errors)}"


def replicas_of(instance: Any) -> Counter[int]:
    return Counter(node for shard in instance["shards"] for node in shard["placed"])


def replicas_and_heads_are_spread(cluster: InstanceCluster, _: Load) -> None:
    instance = cluster.instances.settled(NAME, lambda it: len({shard["primary"] for shard in it["shards"]}) == SHARDS)
    assert list(replicas_of(instance).values()) == [2] * (len(VOTERS) + WORKERS), instance


def kill_replica(cluster: InstanceCluster, chooser: random.Random) -> bool:
    """Fails if the chosen process has ended since its node's status, as a head does that steps down."""
    pid = chooser.choice(cluster.replicas(NAME))["pid"]
    with contextlib.suppress(ProcessLookupError):
        if pid:
            os.kill(pid, signal.SIGKILL)
            return True
    return False


def writes_resume_after_kills(cluster: InstanceCluster, load: Load, kills: int, chooser: random.Random) -> str:
    """Kills in turn a head's node, a replica's process, and a voter together with a worker that shares no shard with it."""
    pauses = []
    for number in range(kills):
        shards = cluster.instances.settled(NAME)["shards"]
        victims = [chooser.choice(shards)["primary"]] if number % 3 == 0 else []
        if number % 3 == 1:
            wait_until("the kill of a replica", lambda: kill_replica(cluster, chooser), 60)
        elif number % 3 == 2:
            voter = chooser.choice(sorted(VOTERS))
            neighbours = {node for it in shards if voter in it["placed"] for node in it["placed"]}
            victims = [voter, chooser.choice(sorted(set(cluster.running()) - VOTERS - neighbours))]
        for victim in victims:
            cluster.kill(victim)
        try:
            pauses.append(load.wait_for_writes())
        finally:
            for victim in victims:
                cluster.start(victim)
    return f"all shards wrote again after {statistics.median(pauses):.1f} s, at most {max(pauses):.1f} s"


def is_down(client: Any, key: str) -> bool:
    try:
        client.get(key)
    except redis.RedisError as error:
        return isinstance(error, redis.exceptions.ClusterDownError)
    return False


def a_shard_that_is_down_affects_only_its_own_keys(cluster: InstanceCluster, load: Load) -> str:
    shards = cluster.instances.settled(NAME)["shards"]
    victims = min((set(it["placed"]) for it in shards), key=lambda nodes: len(nodes & VOTERS))
    assert len(victims & VOTERS) <= 1, f"every shard has two voters: {shards}"
    survivors = {f"{tag_of(it)}outage": len(set(it["placed"]) - victims) for it in shards}
    node = max(set(cluster.running()) - victims)
    client = cluster.client(load.url, node, single_connection_client=True)
    assert all(client.set(key, 1) for key in survivors)
    identity = client.client_setname("unbroken") and client.client_getname()
    # All stop at once, so that the chain does not shrink first.
    for victim in victims:
        os.kill(cluster.pids()[victim], signal.SIGSTOP)
    for victim in victims:
        cluster.kill(victim)
    try:
        for key, count in survivors.items():
            if count == 0:
                # A request that a dying replica may have seen has no answer, and closes its connection.
                wait_until("the node to notice the outage", lambda key=key: is_down(cluster.client(load.url, node, socket_timeout=20), key), 60)
                assert "CLUSTERDOWN" in refusal(client.get, key) and "CLUSTERDOWN" in refusal(client.incr, key)
        # A shard that has lost two replicas on the same nodes takes no writes, because of `min_replicas`.
        for key, count in survivors.items():
            assert count < 1 or client.get(key) == b"1"
            assert count < 2 or client.incr(key) == 2
        assert client.client_getname() == identity and max(survivors.values()) >= 2
    finally:
        for victim in victims:
            cluster.start(victim)
    load.wait_for_writes()
    assert [int(client.get(key)) for key in survivors] == [1 + (count >= 2) for count in survivors.values()]
    return f"surviving replicas of the shards: {sorted(survivors.values())}"


def without_errors(cluster: InstanceCluster, load: Load, node: int, stop: threading.Event) -> int:
    """Counts in every shard on one connection, which must survive each move."""
    client, keys = cluster.client(load.url, node, single_connection_client=True), [f"{tag}count at {node}" for tag in load.tags]
    for rounds in itertools.count(1):
        assert [client.incr(key) for key in keys] == [rounds] * SHARDS
        if stop.wait(0.05):
            break
    return rounds * SHARDS


def a_drain_and_a_new_worker_move_replicas(cluster: InstanceCluster, load: Load) -> str:
    drained = max(it["primary"] for it in cluster.instances.settled(NAME)["shards"])
    stop = threading.Event()
    with ThreadPoolExecutor() as threads, contextlib.ExitStack() as stack:
        stack.callback(stop.set)
        counters = [threads.submit(without_errors, cluster, load, node, stop) for node in (1, drained)]
        cluster.quorate("node", "drain", str(drained))
        assert drained not in replicas_of(cluster.instances.listed()[NAME])
        wait_until("the end of the drained replicas", lambda: not cluster.status(drained)["redis"].get("instances"), 120)
        load.wait_for_writes()
        new = cluster.join_worker()
        load.nodes = cluster.running()
        instance = cluster.instances.settled(NAME, lambda it: replicas_of(it)[new] == 2)
        eventually("a client of the new worker", lambda: cluster.client(load.url, new).set("greeting", 1))
        load.wait_for_writes()
    assert drained not in replicas_of(instance)
    return f"{sum(it.result() for it in counters)} writes without an error"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--kills", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1, help="chooses the victims")
    args, record = parser.parse_args(), Record()
    namespaces.enter()
    with InstanceCluster(args.quorate, "--workers", str(WORKERS)) as cluster:
        load = Load(cluster, cluster.create(NAME, "--shards", str(SHARDS), "--maxmemory", "128M"))
        record.case("replicas and heads are spread", replicas_and_heads_are_spread, cluster, load)
        record.case(f"writes resume after {args.kills} kills", writes_resume_after_kills, cluster, load, args.kills, random.Random(args.seed))
        for case in (a_shard_that_is_down_affects_only_its_own_keys, a_drain_and_a_new_worker_move_replicas):
            record.case(case.__name__.replace("_", " "), case, cluster, load)
        record.case("each key's history is linearizable", load.judge)
        if record.failed:
            print(cluster.logs())
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
