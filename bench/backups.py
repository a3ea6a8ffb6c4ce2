"""Times the first backup of random files against restic, which reads a local copy. Both encrypt.

    backups.py --quorate target/release/quorate --restic PATH [--gigabytes 1] [--rounds 3]
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "interop" / "harness"))
from cluster import QuorateCluster


def measure(name: str, *command: str | Path) -> None:
    os.sync()
    began, peak = time.monotonic(), ""
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        while process.poll() is None:
            peak = Path(f"/proc/{process.pid}/status").read_text().partition("VmHWM:")[2] or peak
            time.sleep(0.02)
    assert process.returncode == 0, command
    print(f"| {name} | {time.monotonic() - began:.1f} | {int(peak.split()[0]) >> 10} |", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--restic", default="restic")
    parser.add_argument("--gigabytes", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--replication", default="3")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as place:
        files, repository, password, config = (Path(place, name) for name in ("files", "repository", "password", "config.toml"))
        files.mkdir()
        password.write_text("sesame")
        config.write_text(f"[files]\nreplication = {args.replication}")
        for number in range(10 * args.gigabytes):
            (files / str(number)).write_bytes(os.urandom(100_000_000))
        options = ["--repository", str(repository), "--password-file", str(password)]
        restic = [args.restic, "--quiet", "--no-cache", "--repo", *options[1:]]
        with QuorateCluster(args.quorate, config=str(config)) as cluster:
            subprocess.run([args.quorate, "--cluster", cluster.data, "fs", "put", files, "/files"], check=True, stdout=subprocess.DEVNULL)
            print(f"| {args.gigabytes} GB | seconds | peak MiB |\n| --- | --: | --: |")
            for _ in range(args.rounds):
                shutil.rmtree(repository, ignore_errors=True)
                subprocess.run([*restic, "init"], check=True, stdout=subprocess.DEVNULL)
                measure("restic backup", *restic, "backup", files)
                shutil.rmtree(repository)
                measure("quorate backup", args.quorate, "backup", "--cluster", cluster.data, *options)
        measure("quorate verify", args.quorate, "backup", "verify", *options)
        subprocess.run([args.quorate, "restore", *options, "--to", *(f"{place}/data/n{it}" for it in (1, 2, 3))], check=True, stdout=subprocess.DEVNULL)
        with QuorateCluster(args.quorate, directory=place) as cluster:
            measure("quorate restore", args.quorate, "restore", "--finish", "--cluster", cluster.data, *options)


if __name__ == "__main__":
    main()
