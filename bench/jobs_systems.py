"""The systems of `bench/compare jobs`: the shell commands of their jobs, and access to their files."""

import argparse
import contextlib
import os
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from . import hdfs_systems
from .credentials import USER
from .generators import run
from .hdfs_systems import HADOOP_LIB, TOOLS, WebHdfs
from .production import HOME

ROOT = Path(__file__).resolve().parents[1]
PACKAGES = {"Spark": "pyspark==4.3.0", "DuckDB": "duckdb==2.0.1", "Polars": "polars==2.2.0"}
SCRIPTS = {
    "map.awk": '{ for (i = 1; i <= NF; i++) print $i "\\t1" }',
    "sum.awk": '($1 "") != word { if (NR > 1) print word "\\t" sum; word = $1 ""; sum = 0 } { sum += $2 } END { if (NR) print word "\\t" sum }',
}
STREAMING = (
    f"-D dfs.replication=1 -files map.awk,sum.awk -input {HOME}/words -output {HOME}/out"
    " -mapper 'mawk -f map.awk' -combiner 'mawk -f sum.awk' -reducer 'mawk -f sum.awk'"
)


@dataclass
class System:
    """Every job writes one copy of its output, to `out`. `fs` is the `hadoop fs` command, unless the files are local."""

    jobs: dict[str, str]
    fs: str = ""
    servers: WebHdfs | None = None

    def read_output(self) -> str:
        return f"{self.fs} -cat '{HOME}/out/part*'" if self.fs else "cat out/part*"

    def remove_output(self) -> str:
        return f"{self.fs} -rm -r -f -skipTrash {HOME}/out" if self.fs else "rm -rf out"


def rust_program(options: argparse.Namespace) -> Path:
    return Path(os.environ.get("WORDCOUNT_BIN", Path(options.quorate).parent / "examples/wordcount")).resolve()


def build_rust_program(options: argparse.Namespace) -> None:
    if not rust_program(options).exists():
        profile = Path(options.quorate).parent.name
        run("cargo", "build", "--manifest-path", ROOT / "Cargo.toml", "--profile", profile, "-p", "quorate-mapreduce", "--example", "wordcount")


@contextlib.contextmanager
def quorate(options: argparse.Namespace) -> Iterator[System]:
    with hdfs_systems.quorate(options) as servers:
        variables = f"QUORATE={options.quorate} QUORATE_CLUSTER={servers.credentials.folder} HADOOP_USER_NAME={USER}"
        command, output = f"{variables} {options.quorate}", f"--output {HOME}/out --replication 1"
        jobs = {
            "wordcount": f"{command} mr run wordcount --input {HOME}/words {output}",
            "rust": f"{variables} {rust_program(options)} --input {HOME}/words {output}",
            "mawk": f"{command} hadoop jar hadoop-streaming.jar {STREAMING}",
            "sort": f"{command} mr run sort --input {HOME}/records {output}",
            "small": f"{command} mr run wordcount --input {HOME}/small {output}",
        }
        yield System(jobs, f"{command} hadoop fs", servers)


@contextlib.contextmanager
def hadoop(options: argparse.Namespace) -> Iterator[System]:
    """Tasks are threads of one JVM, which spares Hadoop the start of YARN's containers."""
    hdfs_systems.install_hadoop(options)
    with hdfs_systems.hdfs(options) as servers:
        command = f"HADOOP_LIB={HADOOP_LIB} HADOOP_USER_NAME={USER} bash {options.rivals}/hadoop.sh {servers.folder}"
        example = f"{command} jar hadoop-mapreduce-examples.jar"
        tuning = "-D mapreduce.local.map.tasks.maximum=2 -D mapreduce.local.reduce.tasks.maximum=2 -D dfs.replication=1"
        jobs = {
            "wordcount": f"{example} wordcount {tuning} {HOME}/words {HOME}/out",
            "mawk": f"{command} jar hadoop-streaming.jar {tuning} {STREAMING}",
            "sort": f"{example} terasort {tuning} -D mapreduce.job.reduces=2 {HOME}/records {HOME}/out",
            "small": f"{example} wordcount {tuning} {HOME}/small {HOME}/out",
        }
        yield System(jobs, f"{command} fs", servers)


def engine(name: str) -> System:
    """Installs the engine, unless a variable such as SPARK_VENV names a virtual environment that has it."""
    venv = Path(os.environ.get(f"{name.upper()}_VENV", TOOLS / PACKAGES[name].replace("==", "-")))
    if not (venv / "ready").exists():
        run(sys.executable, "-m", "venv", venv)
        run(venv / "bin/pip", "install", PACKAGES[name])
        (venv / "ready").touch()
    command = f"SPARK_LOCAL_IP=127.0.0.1 PATH={venv}/bin:$PATH python {ROOT}/bench/jobs_engines.py {name.lower()}"
    return System({"wordcount": f"{command} wordcount words out", "sort": f"{command} sort records out", "small": f"{command} wordcount small out"})


def start(name: str, options: argparse.Namespace) -> contextlib.AbstractContextManager[System]:
    if name == "GNU sort":
        return contextlib.nullcontext(System({"sort": "mkdir out && LC_ALL=C sort -S 4G -o out/part-0 records"}))
    return contextlib.nullcontext(engine(name)) if name in PACKAGES else {"Quorate": quorate, "Hadoop": hadoop}[name](options)
