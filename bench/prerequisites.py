"""Checks what `bench/compare` needs before it measures, so that a missing package does not end a long run halfway."""

import argparse
import importlib.util
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from . import hdfs_systems, jobs_systems, rows

# The Debian package of each program.
PACKAGES = {
    "curl": "curl",
    "etcd": "etcd-server",
    "etcdctl": "etcd-client",
    "java": "default-jdk-headless",
    "javac": "default-jdk-headless",
    "mawk": "mawk",
    "mvn": "maven",
    "openssl": "openssl",
    "pgrep": "procps",
    "redis-benchmark": "redis-tools",
    "redis-cli": "redis-tools",
    "redis-server": "redis-server",
}
OTHER_SOURCES = {
    "go": "Go 1.21 or later (for etcd's failover rows, and the load generator for files)",
    "micromamba": "micromamba (to fetch servers from conda-forge)",
}


def has_failover(options: argparse.Namespace) -> bool:
    return not options.rows or any(row.startswith("failover") for row in options.rows.split(","))


def programs(rival: str, options: argparse.Namespace) -> list[str]:
    """A program that only installs something is not needed once that is installed."""
    hadoop = {"java": True, "curl": True, "mvn": not hdfs_systems.HADOOP_LIB.exists()}
    needs = {
        "zookeeper": {"java": True, "javac": has_failover(options)},
        "etcd": {"etcd": "ETCD_BIN" not in os.environ, "etcdctl": "ETCDCTL_BIN" not in os.environ, "go": has_failover(options)},
        "redis": dict.fromkeys(("redis-server", "redis-cli", "redis-benchmark", "pgrep"), True),
        "hdfs": hadoop | {"javac": True, "pgrep": True, "go": not hdfs_systems.LOAD.exists(), "micromamba": "WEED_BIN" not in os.environ},
        "s3": {"curl": True, "micromamba": True},
        "jobs": hadoop | {"mawk": True},
    }
    return ["openssl", *(program for program, is_needed in needs[rival].items() if is_needed)]


def missing(rivals: list[str], options: argparse.Namespace) -> list[str]:
    absent = {program for rival in rivals for program in programs(rival, options) if not shutil.which(program)}
    packages = {PACKAGES[program] for program in absent if program in PACKAGES}
    if "zookeeper" in rivals and not os.environ.get("ZK_CLASSPATH") and not Path(rows.DEBIAN_ZOOKEEPER).exists():
        packages.add("zookeeper")
    if "jobs" in rivals and not importlib.util.find_spec("ensurepip"):
        packages.add("python3-venv")
    debian = [f"Debian's {' '.join(sorted(packages))}"] if packages else []
    return debian + [source for program, source in OTHER_SOURCES.items() if program in absent]


def check(rivals: list[str], options: argparse.Namespace) -> None:
    """Exits with one sentence if something is missing. Builds the programs that only late rows would run."""
    if not shutil.which(options.quorate):
        sys.exit(f"compare: there is no program {options.quorate}; run `cargo build --release`, or name a binary with --quorate")
    if wanted := missing(rivals, options):
        sys.exit(f"compare: install {', and '.join(wanted)}")
    if "etcd" in rivals and has_failover(options):
        try:
            rows.etcd_writer()
        except subprocess.CalledProcessError:
            sys.exit(f"compare: cannot build etcd's Go client; it needs {OTHER_SOURCES['go']}")
    if "jobs" in rivals:
        jobs_systems.build_rust_program(options)


def temporary_folder_on_disk() -> str:
    """Some distributions keep /tmp in memory, where fsync does nothing."""
    folder = tempfile.gettempdir()
    kind = subprocess.check_output(["stat", "-f", "-c", "%T", folder], text=True).strip()
    return "/var/tmp" if kind in ("tmpfs", "ramfs") else folder
