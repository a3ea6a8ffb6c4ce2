"""Compares two builds in PUT, GET and listing of random small objects. Each has three voters with TLS, and they get each load in turn.

    s3_builds.py "$(.ci/build-commit 3a7083f)" target/release/quorate [--objects 100000] [--rounds 5]

Both should have the same profile. The load generator needs Go.
"""

import argparse
import statistics
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "interop/files"))
from file_cluster import namespaces
from object_cluster import TARGET, Voters


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("old")
    parser.add_argument("new")
    parser.add_argument("--objects", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=3)
    options = parser.parse_args()
    namespaces.enter()
    with tempfile.TemporaryDirectory(dir=TARGET) as place, Voters(options.old, Path(place, "old")) as old, Voters(options.new, Path(place, "new"), 40) as new:
        for cluster in (old, new):
            cluster.create()
            cluster.load("put", options.objects)
        print("| keys a second | old | new | ratio, with its range |\n| --- | --: | --: | --: |")
        for verb in ("get", "list", "put"):
            rates: dict[Voters, list[float]] = {old: [], new: []}
            for number in range(options.rounds):
                for cluster in (new, old) if number % 2 else (old, new):
                    rates[cluster].append(cluster.load(verb, options.objects, "-seconds", options.seconds)["rate"])
            ratios = [after / before for before, after in zip(rates[old], rates[new], strict=True)]
            medians = " | ".join(f"{statistics.median(it):,.0f}" for it in rates.values())
            print(f"| {verb} | {medians} | **{statistics.median(ratios):.2f}** ({min(ratios):.2f} to {max(ratios):.2f}) |", flush=True)


if __name__ == "__main__":
    main()
