"""Checks failure detection on real processes: a hanging disk stops no writes, and full load causes no election.

    detection.py --quorate target/release/quorate [--load-minutes 60]

Run a compiler beside the load to test a busy machine. The script ends with `N passed, M failed`.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))
from cluster import QuorateCluster, Record
from etcd_kill import kv_leader


def start_bench(cluster: QuorateCluster, port: str, flags: str) -> subprocess.Popen[bytes]:
    servers = ",".join(node[port] for node in cluster.members().values())
    return subprocess.Popen([cluster.binary, "bench", *flags.split(), "--servers", servers, "--json"], stdout=subprocess.PIPE)


def result(bench: subprocess.Popen[bytes]) -> Any:
    return json.loads(bench.communicate()[0])


def hanging_disk(binary: str) -> str:
    with QuorateCluster(binary, more=["--playground"]) as cluster:
        leader = kv_leader(cluster)
        Path(cluster.data, f"n{leader}", "disk-delay-ms").write_text("600000")
        syncs = cluster.status()[leader]["fdatasyncs"]
        seen = result(start_bench(cluster, "etcd", "failover --kv --seconds 2"))
        syncs = cluster.status()[leader]["fdatasyncs"] - syncs
        cluster.kill(leader)
    assert syncs <= 2 < seen["acknowledged"] and not seen["lost"], (syncs, seen)
    return f"{seen['acknowledged']} writes, longest gap {seen['longest_gap_ms']:.0f} ms"


def full_load(binary: str, minutes: int) -> str:
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as config:
        print("[etcd]\nhistory_ms = 20000", file=config, flush=True)
        with QuorateCluster(binary, config=config.name) as cluster:

            def count(event: str) -> int:
                return sum(log.read_text().count(event) for log in Path(cluster.data).glob("n*/node.log"))

            # The groups of the other services start a little later, each with an election.
            result(start_bench(cluster, "etcd", "kv --seconds 5"))
            before, operations, end = count("became leader"), 0, time.monotonic() + 60 * minutes
            while time.monotonic() < end:
                flags = "--clients 100 --reads 50 --seconds 60 --warmup 0"
                loads = [start_bench(cluster, "etcd", f"kv {flags}"), start_bench(cluster, "zookeeper", f"zk {flags}")]
                operations += sum(result(load)["operations"] for load in loads)
            elections = count("became leader") - before
            report = f"{operations:,} operations, {count('has stopped responding')} suspicions, {elections} elections"
            assert elections == 0, report
    return report


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--load-minutes", type=int, default=0)
    options, record = parser.parse_args(), Record()
    record.case("writes continue while the leader's disk hangs", hanging_disk, options.quorate)
    if options.load_minutes:
        record.case("full load causes no election", full_load, options.quorate, options.load_minutes)
    return int(record.close())


sys.exit(main())
