"""Connects thousands of TLS clients (2048-bit RSA) to the leader at once, while other clients write.

    tls_storm.py --quorate target/release/quorate --clients 3000

All must be served, and no election may happen. The script reports the writers' latency before and during the storm.
Then it kills the leader of a cluster that has thousands of TLS sessions. It ends with `N passed, M failed`.
"""

import argparse
import contextlib
import json
import os
import resource
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from busy import busy_cores
from cluster import QuorateCluster, Record


def connect_all(address: str, clients: int, context: ssl.SSLContext) -> float:
    """Sends the first handshake message of all clients, then finishes each. Returns the seconds until the last answer."""
    # Real clients have processors of their own. On Linux this lowers only this thread's priority.
    os.nice(19)
    host, port = address.split(":")
    began, streams = time.monotonic(), []
    for _ in range(clients):
        plain = socket.create_connection((host, int(port)))
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        plain.setblocking(False)
        streams.append(context.wrap_socket(plain, server_hostname="localhost", do_handshake_on_connect=False))
        with contextlib.suppress(ssl.SSLWantReadError):
            streams[-1].do_handshake()
    for stream in streams:
        stream.settimeout(60)
        stream.do_handshake()
        stream.sendall(b"ruok")
    assert all(stream.recv(4) == b"imok" for stream in streams)
    return time.monotonic() - began


def storm(cluster: QuorateCluster, clients: int, context: ssl.SSLContext) -> str:
    leader = cluster.members()[cluster.leader()]

    def write() -> str:
        flags = f"bench zk --servers {leader['zookeeper']} --clients 4 --rate 1000 --seconds 5 --warmup 0 --json"
        result = json.loads(subprocess.check_output([cluster.binary, *flags.split()]).splitlines()[-1])
        return f"p99 {result['p99_ms']:.1f} ms, at most {result['max_ms']:.0f} ms"

    def terms() -> list[int]:
        return [group["term"] for node in cluster.status().values() for group in node["groups"]]

    alone, before = write(), terms()
    with busy_cores():
        busy = write()
    with ThreadPoolExecutor() as pool:
        seconds = pool.submit(connect_all, leader["zookeeper_tls"], clients, context)
        during = write()
    report = f"served in {seconds.result():.1f} s; writes before: {alone}; beside idle loops: {busy}; during: {during}"
    assert terms() == before, f"there was an election; {report}"
    return report


def failover(cluster: QuorateCluster, sessions: int) -> str:
    def elections() -> int:
        logs = "".join(log.read_text() for log in Path(cluster.data).glob("n*/node.log"))
        return sum("became leader" in line and "group=g1" in line for line in logs.splitlines())

    before = elections()
    flags = f"bench sessions --dir {cluster.data} --sessions {sessions} --tls --json"
    seen = json.loads(subprocess.check_output([cluster.binary, *flags.split()]))
    assert (seen["expired"], seen["counted_by_a_server"], elections() - before) == (0, sessions, 1), (seen, elections() - before)
    return f"{seen['struck']} reconnected in {seen['all_served_after_s']:.1f} s"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--clients", type=int, default=3000)
    parser.add_argument("--sessions", type=int, default=10_000)
    options, record = parser.parse_args(), Record()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with tempfile.TemporaryDirectory() as folder:
        request = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out pem -subj /CN=localhost -addext subjectAltName=DNS:localhost"
        request += " -addext basicConstraints=CA:FALSE"
        subprocess.run(request.split(), cwd=folder, check=True, capture_output=True)
        config = Path(folder, "up.toml")
        tls = f'certificate = "{folder}/pem"\nkey = "{folder}/key"\nclient_certificate = "none"\n'
        config.write_text(f"[zookeeper.tls]\n{tls}")
        with QuorateCluster(options.quorate, config=str(config)) as cluster:
            context = ssl.create_default_context(cafile=f"{folder}/pem")
            record.case(f"{options.clients} TLS clients cause no election", storm, cluster, options.clients, context)
        config.write_text(f"[zookeeper.tls]\n{tls}[admin_tls]\n{tls}")
        os.environ.update(QUORATE_ADMIN_CA=f"{folder}/pem", QUORATE_ADMIN_NAME="localhost")
        with QuorateCluster(options.quorate, config=str(config)) as cluster:
            record.case(f"{options.sessions} TLS sessions survive a failover", failover, cluster, options.sessions)
    return int(record.close())


sys.exit(main())
