"""Measures hardware baselines: fdatasync and loopback round trips."""

import os
import socket
import statistics
import threading
import time

SYNC, ROUND_TRIP = "fdatasync 4 KiB, median ms", "loopback round trip, median ms"


def measure(folder):
    return {SYNC: round(1e3 * statistics.median(syncs(os.path.join(folder, "limit"), 4 << 10)), 3), ROUND_TRIP: round_trip()}


def syncs(path, size, times=300):
    """One writer on a preallocated file; how long each sync took."""
    file = os.open(path, os.O_CREAT | os.O_RDWR)
    try:
        os.write(file, bytes(size * times))
        os.fsync(file)
        block, took = os.urandom(size), []
        for at in range(times):
            began = time.perf_counter()
            os.pwrite(file, block, at * size)
            os.fdatasync(file)
            took.append(time.perf_counter() - began)
        return took
    finally:
        os.close(file)
        os.unlink(path)


def round_trip(times=3000):
    listener = socket.create_server(("127.0.0.1", 0))

    def echo():
        peer, _ = listener.accept()
        peer.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := peer.recv(64):
            peer.sendall(data)

    threading.Thread(target=echo, daemon=True).start()
    with socket.create_connection(listener.getsockname()) as client:
        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        took = []
        for _ in range(times):
            began = time.perf_counter()
            client.sendall(b"x")
            client.recv(64)
            took.append(time.perf_counter() - began)
    return round(1e3 * statistics.median(took), 3)
