"""Kills a replica of a small Redis instance while its clients send more than its buffers hold.

    burst.py --quorate target/release/quorate [--clients 600]

The cluster has three voters and a worker, TLS and users. The clients are connected to the surviving nodes and never retry.
None may get an error, and each write must be applied once. The script ends with `N passed, M failed`.
"""

import argparse
import itertools
import socket
import ssl
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import redis
from instance_cluster import HOST, PATIENCE_S, REDIS, InstanceCluster, Record, at_port, connect, namespaces, wait_until

INSTANCE = "shop"
VALUE = b"x" * 100_000
WRITES_PER_CLIENT = 3


def connect_clients(cluster: InstanceCluster, url: str, nodes: list[int], count: int) -> list[Any]:
    context = ssl.create_default_context(cafile=cluster.ca)

    class Connection(redis.SSLConnection):
        """Shares one TLS context, because redis-py would load the system's certificates for each connection."""

        def _wrap_socket_with_ssl(self, sock: socket.socket) -> ssl.SSLSocket:
            return context.wrap_socket(sock, server_hostname=HOST)

    return [connect(at_port(url, REDIS + node - 1), connection_class=Connection) for node in itertools.islice(itertools.cycle(nodes), count)]


def kill_during_burst(cluster: InstanceCluster, url: str, position: int, client_count: int) -> str:
    """`position` is the victim's index in the chain."""
    victim = cluster.instances.settled(INSTANCE)["shards"][0]["serving"][position]
    clients = connect_clients(cluster, url, [it for it in cluster.running() if it != victim], client_count)
    counter = f"counter:{position}"
    start = threading.Barrier(client_count)
    replies: list[int] = []

    def write(client: Any) -> None:
        # Log in first, because handshakes would spread the writes out.
        client.ping()
        start.wait(PATIENCE_S)
        with client:
            for _ in range(WRITES_PER_CLIENT):
                client.set("value", VALUE)
                replies.append(client.incr(counter))

    with ThreadPoolExecutor(client_count) as pool:
        writers = [pool.submit(write, it) for it in clients]
        wait_until("the first replies", lambda: replies, PATIENCE_S, 0.01)
        cluster.kill(victim)
        answered_before = len(replies)
    cluster.start(victim)
    for writer in writers:
        writer.result()

    total = client_count * WRITES_PER_CLIENT
    assert answered_before < total, "the burst ended before the kill"
    assert sorted(replies) == list(range(1, total + 1)), f"{len(set(replies))} different replies up to {max(replies)}, for {total} increments"
    assert int(clients[0].get(counter)) == total
    return f"{total} increments, {answered_before} of them before the kill"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--clients", type=int, default=600)
    args = parser.parse_args()
    record = Record()
    namespaces.enter()
    with InstanceCluster(args.quorate, "--workers", "1") as cluster:
        url = cluster.create(INSTANCE, "--maxmemory", "16M")
        for position, role in enumerate(("head", "middle", "tail")):
            record.case(f"the {role} is killed during a burst", kill_during_burst, cluster, url, position, args.clients)
        if record.failed:
            print(cluster.logs())
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
