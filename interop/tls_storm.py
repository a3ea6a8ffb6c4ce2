"""Connects thousands of TLS clients (2048-bit RSA) to the leader at once, while other clients write.

    tls_storm.py --quorate target/release/quorate --clients 3000

All must be served, and no election may happen. The script reports the writers' latency before and during the storm.
It ends with `N passed, M failed`.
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
    with ThreadPoolExecutor() as pool:
        seconds = pool.submit(connect_all, leader["zookeeper_tls"], clients, context)
        during = write()
    report = f"served in {seconds.result():.1f} s; writes before: {alone}; during: {during}"
    assert terms() == before, f"there was an election; {report}"
    return report


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--clients", type=int, default=3000)
    options, record = parser.parse_args(), Record()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with tempfile.TemporaryDirectory() as folder:
        request = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out pem -subj /CN=localhost -addext subjectAltName=DNS:localhost"
        subprocess.run(request.split(), cwd=folder, check=True, capture_output=True)
        config = Path(folder, "up.toml")
        config.write_text(f'[zookeeper.tls]\ncertificate = "{folder}/pem"\nkey = "{folder}/key"\nclient_certificate = "none"\n')
        with QuorateCluster(options.quorate, config=str(config)) as cluster:
            context = ssl.create_default_context(cafile=f"{folder}/pem")
            record.case(f"{options.clients} TLS clients cause no election", storm, cluster, options.clients, context)
    return int(record.close())


sys.exit(main())
