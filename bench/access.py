#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Measures small S3 GETs with a session and with a stored key, and then a search of the million lines that they have logged."""

import argparse
import dataclasses
import statistics
import time

from tests.access.sessions import assume_role
from tests.harness import ROOT, Cluster, verdict

from . import production, setups
from .credentials import USER
from .generators import Target

LINES = 1_000_000
SECONDS = 4


def compare_credentials(cluster: Cluster) -> int:
    """Alternates between the two until the logs are long enough. Returns the number of requests."""
    stored = production.credentials(cluster)
    session = assume_role(cluster.admin.but(name=USER).with_folder(cluster.admin.home / USER))
    variables = {"AWS_ACCESS_KEY_ID": session.access_key, "AWS_SECRET_ACCESS_KEY": session.secret, "AWS_SESSION_TOKEN": session.token}
    addresses = [production.address(node, "s3") for node in cluster]
    targets = [Target(addresses, production.pids(cluster), it) for it in (stored, dataclasses.replace(stored, s3_key=variables))]
    targets[0].quorate_bench(str(cluster.binary), "s3 --fill --keys 1000")(1)
    loads = [it.quorate_bench(str(cluster.binary), "s3 --reads 100 --clients 16 --keys 1000") for it in targets]
    rounds: list[list[float]] = []
    while len(rounds) < 5 or sum(map(sum, rounds)) < LINES:
        samples = [load(SECONDS) for load in loads]
        assert not any(it["errors"] for it in samples), samples
        rounds.append([it["count"] for it in samples])
    ratios = [with_session / with_key for with_key, with_session in rounds]
    rate = statistics.median(it[0] for it in rounds) / SECONDS
    print(f"a session against a stored key at {rate:.0f}/s: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}, {len(rounds)} rounds)")
    return int(sum(map(sum, rounds)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", default=str(ROOT / "target/release/quorate"), help="the binary (cargo build --release)")
    binary = parser.parse_args().quorate
    with setups.namespaces(), production.started(binary, {"access_log_bytes": 1 << 30}) as cluster:
        # Its line is the oldest, so a search for it reads the whole log.
        cluster.add_user("rare", "s3").s3().list_buckets()
        lines = compare_credentials(cluster)
        for words in ("--user rare", "--failed", f"--user {USER} --lines {2 * LINES} --json"):
            began = time.monotonic()
            found = int(cluster.admin.shell(f"quorate audit {words} | wc -l", timeout=600))
            print(f"quorate audit {words}: {found} of {lines} lines in {time.monotonic() - began:.2f} s")


if __name__ == "__main__":
    with verdict.judged():
        main()
