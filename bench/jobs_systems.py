"""The inputs of the word count and the sort, and their shell commands on Quorate, Hadoop and DuckDB."""

import argparse
import contextlib
import itertools
import random
import string
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.harness import ROOT, Cluster
from tests.jobs import terasort

from . import hdfs_systems
from .credentials import USER
from .generators import run
from .hdfs_systems import HADOOP_LIB, TOOLS
from .production import HOME

DUCKDB = "2.0.1"
# The name of each job's input file.
INPUTS = {"wordcount": "words", "sort": "records"}


@dataclass
class System:
    """Every job writes one copy of its output, to `out`. `fs` is the `hadoop fs` command, unless the files are local."""

    version: str
    jobs: dict[str, str]
    fs: str = ""
    pids: tuple[int, ...] = ()
    cluster: Cluster | None = None

    def summarize_output(self, job: str) -> object:
        command = f"{self.fs} -cat '{HOME}/out/part*'" if self.fs else "cat out/part*"
        with subprocess.Popen(["bash", "-c", command], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as cat:
            lines = cat.stdout or ()
            return terasort.validate(lines) if job == "sort" else {word: int(count) for word, count in map(bytes.split, lines)}

    def remove_output(self) -> None:
        shell(f"{self.fs} -rm -r -f -skipTrash {HOME}/out" if self.fs else "rm -rf out")


def shell(script: str) -> None:
    run("bash", "-c", script)


def generate_words(path: Path, megabytes: int) -> dict[bytes, int]:
    """Writes 100,000 distinct words with Zipf's distribution, shorter ones more often. The text repeats after 50 MB. Returns the counts."""
    source = random.Random(1)
    distinct: dict[bytes, None] = {}
    while len(distinct) < 100_000:
        distinct[bytes(source.choices(string.ascii_lowercase.encode(), k=len(str(len(distinct))) + source.randrange(4)))] = None
    words, weights = list(distinct), list(itertools.accumulate(1 / rank for rank in range(1, 100_001)))
    copies, text, counts = -(-megabytes // 50), bytearray(), Counter[bytes]()
    while len(text) * copies < megabytes * 1_000_000:
        line = source.choices(words, cum_weights=weights, k=16)
        counts.update(line)
        text += b" ".join(line) + b"\n"
    with path.open("wb") as file:
        file.writelines([text] * copies)
    return {word: count * copies for word, count in counts.items()}


def generate(job: str, megabytes: int) -> object:
    """Writes the job's input into the working directory, and returns what `summarize_output` must find. A word count reads half as much as a sort."""
    path = Path(INPUTS[job])
    return terasort.generate(path, megabytes) if job == "sort" else generate_words(path, max(1, megabytes // 2))


@contextlib.contextmanager
def quorate(binary: str) -> Iterator[System]:
    with hdfs_systems.quorate(binary) as servers:
        command = f"QUORATE_CLUSTER={servers.credentials.folder} HADOOP_USER_NAME={USER} {binary}"
        jobs = {job: f"{command} mr run {job} --input {HOME}/{file} --output {HOME}/out --replication 1" for job, file in INPUTS.items()}
        yield System(run(binary, "--version").strip(), jobs, f"{command} hadoop fs", tuple(servers.pids), servers.cluster)


@contextlib.contextmanager
def hadoop(options: argparse.Namespace) -> Iterator[System]:
    """Tasks are threads of one JVM, which spares Hadoop the start of YARN's containers."""
    with hdfs_systems.hdfs(options) as servers:
        command = f"HADOOP_LIB={HADOOP_LIB} HADOOP_USER_NAME={USER} bash {options.rivals}/hadoop.sh {servers.folder}"
        tuning = "-D mapreduce.local.map.tasks.maximum=2 -D mapreduce.local.reduce.tasks.maximum=2 -D dfs.replication=1 -D mapreduce.job.reduces=2"
        sort = f"{command} jar hadoop-mapreduce-examples.jar terasort {tuning} {HOME}/records {HOME}/out"
        yield System(f"Hadoop {hdfs_systems.install_hadoop(options)}", {"sort": sort}, f"{command} fs", tuple(servers.pids))


def duckdb() -> System:
    """Installs DuckDB if it is missing."""
    venv = TOOLS / f"duckdb-{DUCKDB}"
    if not (venv / "ready").exists():
        run(sys.executable, "-m", "venv", venv)
        run(venv / "bin/pip", "install", f"duckdb=={DUCKDB}")
        (venv / "ready").touch()
    return System(f"DuckDB {DUCKDB}", {job: f"{venv}/bin/python {ROOT}/bench/jobs_duckdb.py {job} {file} out" for job, file in INPUTS.items()})
