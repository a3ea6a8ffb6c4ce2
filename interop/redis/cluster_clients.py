"""Has Redis Cluster clients with their default settings each do a job, before and after `kill -9` of the node in their URL.

    cluster_clients.py --quorate target/release/quorate [--shards 3] [CLIENT ...]
    cluster_clients.py --valkey target/redis-servers/valkey-9/bin/valkey-server [CLIENT ...]

A client gets one URL, of a primary, and the CA. It does its job, prints `ready`, and waits for a line. It then reads what it
has written, as an application that tries again after an error, repeats the job, and prints the number of those errors.
`redis-cli --cluster check` runs before the kill and after the node's return. The script ends with `N passed, M failed`.
"""

import argparse
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from urllib.parse import urlsplit

from instance_cluster import HOST, REDIS, InstanceCluster, Record, at_port, namespaces
from valkey_cluster import valkey_cluster

FOLDER = Path(__file__).resolve().parent / "clients"
CLIENTS = {"redis-py": "redis-py", "jedis": "java-cluster", "lettuce": "java-cluster", "go-redis": "go-cluster", "ioredis": "ioredis"}


def program(client: str, place: str, ca: str | None) -> list[str]:
    java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-cp", f"{place}/java-cluster/*"]
    if ca and CLIENTS[client] == "java-cluster":
        store = f"{tempfile.mkdtemp()}/ca.p12"
        subprocess.run(["keytool", "-importcert", "-noprompt", "-file", ca, "-keystore", store, "-storepass", "public"], check=True, capture_output=True)
        java += [f"-Djavax.net.ssl.trustStore={store}", "-Djavax.net.ssl.trustStorePassword=public"]
    return {
        "redis-py": [sys.executable, f"{FOLDER}/python/redis_py_cluster.py"],
        "jedis": [*java, f"{FOLDER}/java-cluster/JedisJob.java"],
        "lettuce": [*java, f"{FOLDER}/java-cluster/LettuceJob.java"],
        "go-redis": [f"{place}/go/cluster"],
        "ioredis": ["node", f"{FOLDER}/node/ioredis_cluster.cjs"],
    }[client]


def run_clients(record: Record, clients: list[str], place: str, url: str, ca: str | None, kill: Callable[[], None]) -> None:
    environment = {**os.environ, "NODE_PATH": f"{place}/node/node_modules", **({"SSL_CERT_FILE": ca, "NODE_EXTRA_CA_CERTS": ca} if ca else {})}
    ready: dict[str, subprocess.Popen[str]] = {}

    def begin(client: str) -> None:
        command = ["timeout", "-k", "10", "600", *program(client, place, ca), url]
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment)
        assert process.stdout and "ready\n" in iter(process.stdout.readline, ""), f"exit code {process.wait()}"
        ready[client] = process

    def end(process: subprocess.Popen[str]) -> str:
        output = process.communicate()[0]
        assert process.returncode == 0, f"exit code {process.returncode}"
        return f"{int(output.split()[-1])} errors reached the application"

    for client in clients:
        record.case(f"{client} does its job", begin, client)
    kill()
    for process in ready.values():
        print(file=process.stdin, flush=True)
    for client, process in ready.items():
        record.case(f"{client} does it after the kill", end, process)


def check(url: str, ca: str | None) -> str:
    parts = urlsplit(url)
    login = ["--tls", "--cacert", ca, "--user", str(parts.username)] if ca else []
    environment = {**os.environ, **({"REDISCLI_AUTH": parts.password} if parts.password else {})}
    command = ["redis-cli", *login, "--cluster", "check", f"{parts.hostname}:{parts.port}"]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=120, check=False)
    output = done.stdout + done.stderr
    assert done.returncode == 0 and "All nodes agree about slots" in output and "All 16384 slots covered" in output, output
    assert "[ERR]" not in output and "[WARNING]" not in output, output
    return f"{output.count('M: ')} primaries, {output.count('S: ')} replicas"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    server = parser.add_mutually_exclusive_group(required=True)
    server.add_argument("--quorate", metavar="BINARY", help="test three voters and a worker, with TLS and users")
    server.add_argument("--valkey", metavar="BINARY", help="test six of these servers, for comparison")
    parser.add_argument("--shards", default="3")
    parser.add_argument("clients", nargs="*", metavar="CLIENT", help=", ".join(CLIENTS))
    args, record = parser.parse_args(), Record()
    clients = args.clients or list(CLIENTS)
    place = subprocess.check_output([FOLDER / "setup", *(CLIENTS[it] for it in clients)], text=True).strip()
    namespaces.enter()
    if args.valkey:
        with valkey_cluster(args.valkey) as servers:
            url = f"redis://{HOST}:{REDIS}"
            record.case("redis-cli --cluster check", check, url, None)
            run_clients(record, clients, place, url, None, servers[REDIS].kill)
        return int(record.close())
    with InstanceCluster(args.quorate, "--workers", "1") as cluster:
        url = cluster.create("shop", "--shards", args.shards, "--maxmemory", "96M")
        primary = cluster.instances.settled("shop", lambda it: len({shard["primary"] for shard in it["shards"]}) == min(4, int(args.shards)))["shards"][0]["primary"]
        url = at_port(url, REDIS + primary - 1)
        record.case("redis-cli --cluster check", check, url, cluster.ca)
        run_clients(record, clients, place, url, cluster.ca, lambda: cluster.kill(primary))
        cluster.start(primary)
        cluster.instances.settled("shop")
        record.case("redis-cli --cluster check, at the node that has returned", check, url, cluster.ca)
        if record.failed:
            print(cluster.logs())
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
