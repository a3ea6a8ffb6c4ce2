#!/usr/bin/env python3
"""Unmodified clients against the WebHDFS port: Hadoop's shell, Spark, DuckDB and opendal (GFS-10).

    engines.py --quorate BINARY [NAME...]
    engines.py --address HOST:PORT [NAME...]     against a server that runs already, such as Apache HDFS

setup-engines installs the clients.
"""

import argparse
import contextlib
import getpass
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

import hadoop_script
from file_cluster import QuorateCluster, Record, addresses

HERE = Path(__file__).resolve().parent
# These runs are too short for the optimising compiler to pay off.
JAVA = {"JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC", "LC_ALL": "C.UTF-8"}


def run(command: list[str | Path], folder: str | Path, variables: dict[str, str], stdin: str = "") -> str:
    done = subprocess.run(command, cwd=folder, env=os.environ | variables, input=stdin, text=True, capture_output=True, timeout=1800, check=False)
    assert done.returncode == 0, done.stdout[-6000:] + done.stderr[-6000:]
    return done.stdout


def installed(name: str) -> Path:
    return Path(run([HERE / "setup-engines", name], ".", {}).strip())


def hadoop_shell(spark: str, address: str) -> str:
    (jars,) = installed(spark).glob("lib/*/site-packages/pyspark/jars")

    def shell(commands: list[list[str]], folder: Path) -> list[tuple[str, int]]:
        (folder / "core-site.xml").write_text("<configuration/>")
        lines = "".join("\t".join(words) + "\n" for words in commands)
        parts = run(["java", "-cp", f".:{jars}/*", HERE / "clients/Shell.java", f"webhdfs://{address}"], folder, JAVA, lines).split("\0")
        return list(zip(parts[:-1:2], map(int, parts[1::2]), strict=True))

    return hadoop_script.check(shell)


def job(engine: str, script: str, address: str) -> str:
    python = installed(engine) / "bin/python"
    variables = JAVA | {"SPARK_LOCAL_IP": "127.0.0.1", "SPARK_LOCAL_HOSTNAME": "localhost", "PYSPARK_PYTHON": str(python)}
    with tempfile.TemporaryDirectory() as folder:
        return run([python, HERE / "clients" / script, address], folder, variables).strip()


def opendal(settings: list[str], address: str) -> str:
    return run([installed("opendal") / "debug/opendal-webhdfs", address, *settings], ".", {}).strip().splitlines()[-1]


CASES: dict[str, Callable[[str], str]] = {
    "shell-3.5": partial(hadoop_shell, "spark-3.5"),
    "shell-4.3": partial(hadoop_shell, "spark-4.3"),
    "spark-3.5": partial(job, "spark-3.5", "spark_job.py"),
    "spark-4.3": partial(job, "spark-4.3", "spark_job.py"),
    "duckdb": partial(job, "duckdb", "duckdb_job.py"),
    "opendal": partial(opendal, []),
    "opendal-unbatched": partial(opendal, ["disable_list_batch=true"]),
    "opendal-user": partial(opendal, [f"user_name={getpass.getuser()}"]),
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    server = parser.add_mutually_exclusive_group(required=True)
    server.add_argument("--quorate", metavar="BINARY")
    server.add_argument("--address", metavar="HOST:PORT")
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(CASES))
    options, record = parser.parse_args(), Record()
    with contextlib.ExitStack() as stack:
        address = options.address or addresses(stack.enter_context(QuorateCluster(options.quorate)))[1]
        for name in options.names or CASES:
            record.case(name, CASES[name], address)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
