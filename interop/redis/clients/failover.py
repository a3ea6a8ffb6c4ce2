"""Has clients with their default settings each do a job through Sentinel, before and after `kill -9` of the head.

    failover.py --quorate target/release/quorate [CLIENT ...]

A client takes the addresses of the Sentinel ports. It does its job, prints `ready`, and waits for a line. It then
repeats the job, and must see a value that has changed since it cached or read it. Ends with `N passed, M failed`.
"""

import argparse
import os
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.append(str(HERE.parent))
from dataset import QuorateCluster, Record, send

CLIENTS = ["rueidis", "redisson", "lettuce", "node-redis", "redis-py"]


def program(client: str, place: str) -> list[str]:
    java = ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-cp", f"{place}/java/*"]
    return {
        "rueidis": [f"{place}/go/rueidis"],
        "redisson": [*java, f"{HERE}/java/RedissonFailover.java"],
        "lettuce": [*java, f"{HERE}/java/LettuceFailover.java"],
        "node-redis": ["node", f"{HERE}/node/node_redis_failover.cjs"],
        "redis-py": [sys.executable, f"{HERE}/python/redis_py_failover.py"],
    }[client]


def survives(binary: str, client: str) -> None:
    place = subprocess.check_output([HERE / "setup", client], text=True).strip()
    with QuorateCluster(binary) as cluster:
        nodes = cluster.members()
        for node in nodes.values():
            send(node["redis"], ["SET shared before"])
        port = send(nodes[1]["sentinel"], ["SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"]).split()[-1].decode()
        head = next(i for i, node in nodes.items() if node["redis"].endswith(f":{port}"))
        command = ["timeout", "-k", "10", "240", *program(client, place), *(node["sentinel"] for node in nodes.values())]
        environment = {**os.environ, "NODE_PATH": f"{place}/node/node_modules"}
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment) as process:
            assert process.stdout and "ready\n" in iter(process.stdout.readline, "")
            cluster.kill(head)
            send(nodes[head % 3 + 1]["redis"], ["SET shared after"])
            process.communicate("\n")
        assert process.returncode == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("clients", nargs="*", metavar="CLIENT", help=", ".join(CLIENTS))
    args, record = parser.parse_args(), Record()
    for client in args.clients or CLIENTS:
        record.case(client, survives, args.quorate, client)
    return int(record.close())


sys.exit(main())
