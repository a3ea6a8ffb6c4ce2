"""Connects thousands of TLS clients (2048-bit RSA) to the leader at once, while other clients write.

    tls_storm.py --quorate target/release/quorate --clients 3000

All must be served, and no election may happen. The script reports the writers' latency before and during the storm.
Then it kills the leader of a cluster that has thousands of TLS sessions. It repeats that with a 4096-bit key,
whose handshakes together take longer than a client waits for one server. It ends with `N passed, M failed`.
"""

import argparse
import asyncio
import json
import os
import resource
import ssl
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from busy import busy_cores
from cluster import QuorateCluster, Record


def connect_all(address: str, clients: int, context: ssl.SSLContext) -> float:
    """Connects all clients at once, and lets each send one request. Returns the seconds until the last answer."""
    # Real clients have processors of their own, so this thread uses only idle time. With `nice`, it would still finish its time slices.
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    host, port = address.split(":")

    async def connect() -> asyncio.StreamWriter:
        reader, writer = await asyncio.open_connection(host, int(port), ssl=context, server_hostname="localhost")
        writer.write(b"ruok")
        assert await reader.readexactly(4) == b"imok"
        return writer

    async def connect_together() -> float:
        began = time.monotonic()
        writers = await asyncio.wait_for(asyncio.gather(*(connect() for _ in range(clients))), 60)
        seconds = time.monotonic() - began
        for writer in writers:
            writer.transport.abort()
        return seconds

    return asyncio.run(connect_together())


def storm(cluster: QuorateCluster, clients: int, context: ssl.SSLContext) -> list[float]:
    """Returns the writers' p99 latency alone, beside busy loops and during the storm, and the storm's duration."""
    leader = cluster.members()[cluster.leader()]

    def p99_ms() -> float:
        flags = f"bench zk --servers {leader['zookeeper']} --clients 4 --rate 1000 --seconds 5 --warmup 0 --json"
        return float(json.loads(subprocess.check_output([cluster.binary, *flags.split()]).splitlines()[-1])["p99_ms"])

    def terms() -> list[int]:
        return [group["term"] for node in cluster.status().values() for group in node["groups"]]

    alone, before = p99_ms(), terms()
    with busy_cores():
        busy = p99_ms()
    with ThreadPoolExecutor() as pool:
        seconds = pool.submit(connect_all, leader["zookeeper_tls"], clients, context)
        during = p99_ms()
    assert terms() == before, "there was an election"
    return [alone, busy, during, seconds.result()]


def storms(options: argparse.Namespace, config: Path, context: ssl.SSLContext) -> str:
    rounds = []
    for _ in range(options.rounds):
        with QuorateCluster(options.quorate, config=str(config)) as cluster:
            rounds.append(storm(cluster, options.clients, context))
    alone, busy, during, seconds = map(median, zip(*rounds, strict=True))
    ratios = ", ".join(f"{it[2] / it[0]:.1f}" for it in rounds)
    return f"served in {seconds:.1f} s; p99 before: {alone:.1f} ms, beside busy loops: {busy:.1f} ms, during: {during:.1f} ms (ratios {ratios})"


def failover(cluster: QuorateCluster, sessions: int, more_flags: str = "") -> str:
    def elections() -> int:
        logs = "".join(log.read_text() for log in Path(cluster.data).glob("n*/node.log"))
        return sum("became leader" in line and "group=g1" in line for line in logs.splitlines())

    before = elections()
    flags = f"bench sessions --dir {cluster.data} --sessions {sessions} --tls --json {more_flags}"
    seen = json.loads(subprocess.check_output([cluster.binary, *flags.split()]))
    assert (seen["expired"], seen["counted_by_a_server"], elections() - before) == (0, sessions, 1), (seen, elections() - before)
    return f"{seen['struck']} reconnected in {seen['all_served_after_s']:.1f} s"


def write_certificate(folder: str, bits: int) -> None:
    request = f"openssl req -x509 -newkey rsa:{bits} -nodes -keyout key -out pem -subj /CN=localhost -addext subjectAltName=DNS:localhost"
    request += " -addext basicConstraints=CA:FALSE"
    subprocess.run(request.split(), cwd=folder, check=True, capture_output=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--clients", type=int, default=3000)
    parser.add_argument("--sessions", type=int, default=10_000)
    parser.add_argument("--rounds", type=int, default=1, help="the number of storms; the report has their medians")
    options, record = parser.parse_args(), Record()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with tempfile.TemporaryDirectory() as folder:
        write_certificate(folder, 2048)
        config = Path(folder, "up.toml")
        tls = f'certificate = "{folder}/pem"\nkey = "{folder}/key"\nclient_certificate = "none"\n'
        config.write_text(f"[zookeeper.tls]\n{tls}")
        context = ssl.create_default_context(cafile=f"{folder}/pem")
        # Some systems prefer P-384, which costs more than the RSA signature.
        context.set_ecdh_curve("prime256v1")
        record.case(f"{options.clients} TLS clients cause no election", storms, options, config, context)
        config.write_text(f"[zookeeper.tls]\n{tls}[admin_tls]\n{tls}")
        os.environ.update(QUORATE_ADMIN_CA=f"{folder}/pem", QUORATE_ADMIN_NAME="localhost")
        with QuorateCluster(options.quorate, config=str(config)) as cluster:
            record.case(f"{options.sessions} TLS sessions survive a failover", failover, cluster, options.sessions)
        write_certificate(folder, 4096)
        with QuorateCluster(options.quorate, config=str(config)) as cluster:
            record.case("clients that time out and retry are served", failover, cluster, options.clients, "--at-leader")
    return int(record.close())


sys.exit(main())
