"""Measures what TLS and a login cost: the same loads on three voters from `quorate init`, and on three from `quorate up`.

    target/interop-venv/bin/python bench/tls_cost.py --quorate target/release/quorate [--old BINARY] [PATTERN]

With `--old`, a third cluster from `init` runs that build. The load generator is always that of `--quorate`.
"""

import argparse
import contextlib
import json
import re
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "interop/files"))
from file_cluster import namespaces
from object_cluster import TARGET, Voters

# Importing `file_cluster` has put the harness on the path.
from cluster import QuorateCluster  # isort: skip

LARGE_MB = 8
SMALL_OBJECTS, LARGE_OBJECTS = "s3 --clients 16 --keys 300", f"s3 --size {LARGE_MB}000000 --keys 1"
# The generator's arguments, and the unit of one operation.
LOADS = {
    "Redis SET/s, 50 clients": ("redis --clients 50", 1),
    "Redis SET/s, pipelines of 32": ("redis --clients 50 --pipeline 32", 1),
    "Redis GET/s, 50 clients": ("redis --clients 50 --reads 100", 1),
    "etcd puts/s, 100 clients": ("kv --clients 100", 1),
    "ZooKeeper writes/s, 24 clients x 32": ("zk --clients 24 --in-flight 32", 1),
    "S3 PUT/s of 1 KiB, 16 clients": (SMALL_OBJECTS, 1),
    "S3 GET/s of 1 KiB, 16 clients": (f"{SMALL_OBJECTS} --reads 100 --fill", 1),
    f"S3 PUT of {LARGE_MB} MB, one client, MB/s": (LARGE_OBJECTS, LARGE_MB),
    f"S3 GET of {LARGE_MB} MB, one client, MB/s": (f"{LARGE_OBJECTS} --reads 100 --fill", LARGE_MB),
}


def rate(binary: Path, folder: Path, load: str, seconds: int) -> float:
    """`folder` is that of a user, or of `quorate up`."""
    script = 'for file in "$0"/env "$0"/s3.env; do [ ! -e "$file" ] || . "$file"; done; exec "$@"'
    words = ["bench", *load.split(), "--cluster", str(folder), "--seconds", str(seconds), "--warmup", "1", "--json"]
    result = json.loads(subprocess.check_output(["bash", "-c", script, folder, binary, *words], timeout=seconds + 300).splitlines()[-1])
    assert not result["errors"], result
    return float(result["operations_per_second"])


def ratio(rates: list[float], others: list[float]) -> str:
    ratios = [one / other for one, other in zip(rates, others, strict=True)]
    return f"**{statistics.median(ratios):.2f}** ({min(ratios):.2f} to {max(ratios):.2f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=Path, required=True)
    parser.add_argument("--old", type=Path)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=3)
    parser.add_argument("pattern", nargs="?", default="", help="measure the rows whose names match")
    options = parser.parse_args()
    namespaces.enter()
    with contextlib.ExitStack() as stack:
        place = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=TARGET)))

        def from_init(binary: Path, offset: int) -> Path:
            voters = stack.enter_context(Voters(str(binary), place / str(offset), offset))
            voters.create()
            return Path(voters.admin)

        folders = {"`init`": from_init(options.quorate, 0)}
        if options.old:
            folders["old `init`"] = from_init(options.old, 40)
        folders["`up`"] = Path(stack.enter_context(QuorateCluster(options.quorate, directory=str(place))).data)
        ours, *others = folders
        print(f"| load | {ours} | {' | '.join(f'{name} | ratio' for name in others)} |\n| --- | --: |{' --: | --: |' * len(others)}")
        for title, (load, unit) in LOADS.items():
            if not re.search(options.pattern, title):
                continue
            rates: dict[str, list[float]] = {name: [] for name in folders}
            for number in range(options.rounds):
                for name in reversed(folders) if number % 2 else folders:
                    rates[name].append(unit * rate(options.quorate.resolve(), folders[name], load, options.seconds))
            cells = [f"{statistics.median(rates[name]):,.0f} | {ratio(rates[ours], rates[name])}" for name in others]
            print(f"| {title} | {statistics.median(rates[ours]):,.0f} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
