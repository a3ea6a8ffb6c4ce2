"""Large writes and bulk loads on three hosts with slow links. No replica may leave the chain, and little may be sent twice.

    slow_links.py --quorate target/release/quorate [--mbit 100]

Ends with `N passed, M failed`.
"""

import argparse
import json
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from hosts import IDS, Hosts, Record

TOTAL_BYTES = 24 << 20
VALUE_BYTES = 32 << 10
VALUES = {str(key): bytes(VALUE_BYTES) for key in range(TOTAL_BYTES // VALUE_BYTES)}


def a_large_value(client: Any) -> None:
    assert client.set("large", bytes(TOTAL_BYTES))


def a_bulk_load(client: Any) -> None:
    pipeline = client.pipeline(transaction=False)
    for key, value in VALUES.items():
        pipeline.set(key, value)
    assert all(pipeline.execute())


def qdisc(host: int, words: str) -> str:
    return subprocess.run(f"tc -n host{host} -statistics -json qdisc {words}".split(), capture_output=True, text=True, check=True).stdout


def sent_bytes() -> int:
    return sum(json.loads(qdisc(host, "show dev eth0"))[0]["bytes"] for host in IDS)


def write_beside_another_client(hosts: Hosts, write: Callable[[Any], None], position: int) -> str:
    hosts.create("allow_anonymous = true\n[budget.redis]\nmemory_bytes = 4000000000")
    hosts.client(1).set("first", 1)
    chain = hosts.chain()
    epoch = hosts.status(1)["views"][0]["epoch"]
    sent_before = sent_bytes()
    other = hosts.client(chain[0])
    with ThreadPoolExecutor() as pool:
        writing = pool.submit(write, hosts.client(chain[position], timeout=60))
        while not writing.done():
            other.incr("other")
        writing.result()
    other.incr("other")
    assert hosts.status(1)["views"][0]["epoch"] == epoch, hosts.logs()
    # Other replicas first send their writes to the head.
    hops = 3 if position else 2
    overhead = (sent_bytes() - sent_before) / (hops * TOTAL_BYTES)
    assert overhead < 2, overhead
    return f"sent {overhead:.2f} times the minimum"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--mbit", type=int, default=100, help="what each host can send, in Mbit/s")
    args = parser.parse_args()
    hosts = Hosts(args.quorate)
    record = Record()
    for host in IDS:
        qdisc(host, f"add dev eth0 root tbf rate {args.mbit}mbit burst 256k latency 20ms")
    for write in (a_large_value, a_bulk_load):
        for position, name in enumerate(("head", "middle", "tail")):
            record.case(f"{write.__name__.replace('_', ' ')} at the {name}", write_beside_another_client, hosts, write, position)
    return int(record.close())


sys.exit(main())
