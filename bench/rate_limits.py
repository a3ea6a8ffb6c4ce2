#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Prints, as JSON, the request rates that loopback and the disk would allow a server that does nothing else."""

import contextlib
import json
import multiprocessing
import socket
import tempfile
import time

from . import limits

# Connections, requests in flight on each, and bytes of a request.
LOADS = {"ZooKeeper": (24, 32, 100), "etcd": (100, 1, 256), "Redis": (50, 1, 100), "WebHDFS metadata": (64, 1, 256), "small files and objects": (16, 1, 1024)}


def echo(sockets: list[socket.socket], size: int) -> None:
    while True:
        for it in sockets:
            it.sendall(it.recv(size, socket.MSG_WAITALL))


def round_trips(connections: int, size: int) -> float:
    """A second of echoes between two processes. Both visit their sockets in turn, so they need no polling."""
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=connections))
        clients = [stack.enter_context(socket.create_connection(listener.getsockname())) for _ in range(connections)]
        accepted = [stack.enter_context(listener.accept()[0]) for _ in clients]
        server = multiprocessing.get_context("fork").Process(target=echo, args=(accepted, size))
        server.start()
        stack.callback(server.kill)
        for it in clients:
            it.sendall(bytes(size))
        began, count = time.monotonic(), 0
        while (seconds := time.monotonic() - began) < 1:
            for it in clients:
                it.sendall(it.recv(size, socket.MSG_WAITALL))
            count += connections
        return count / seconds


def measure(connections: int, depth: int, size: int) -> dict[str, float]:
    with tempfile.TemporaryDirectory() as folder:
        sync_ms = limits.fdatasync(folder, connections * depth * size, writers=3)
    loopback = depth * round_trips(connections, depth * size)
    return {"loopback": loopback, "disk": connections * depth * 1000 / sync_ms}


def main() -> None:
    """A limit is the best of several rounds, because the machine's speed varies."""
    rounds = [{name: measure(*load) for name, load in LOADS.items()} for _ in range(7)]
    print(json.dumps({name: {part: max(it[name][part] for it in rounds) for part in ("loopback", "disk")} for name in LOADS}))


if __name__ == "__main__":
    main()
