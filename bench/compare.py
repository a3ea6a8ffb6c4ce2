#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Benchmarks Quorate against Apache ZooKeeper, etcd or Redis with the same load and disk.

    bench/compare                                        ZooKeeper and etcd, all rows, 3 rounds: about an hour
    bench/compare zookeeper --rows write-100,read-100    selected rows
    bench/compare etcd --rounds 1 --seconds 3            a quick look
    bench/compare hdfs                                   files, against HDFS and SeaweedFS; see hdfs_compare.py
    bench/compare s3                                     objects, against MinIO, Garage and SeaweedFS; see s3_compare.py
    bench/compare jobs                                   jobs, against Hadoop and Spark; see jobs_compare.py

The systems run alternately, so changes in machine speed affect both. Each uses three servers on loopback with TLS, authentication and fsync.
The scripts in bench/rivals start the other systems. ZooKeeper and etcd come from Debian's packages, or are the newest releases after
`eval "$(bench/newest-rivals target/rivals)"`. Each comparison first names the programs that you must install.
It prints the tables, and saves them with the plots in target/compare (--out DIR). bench/figures.py publishes them in the manual.
"""

import argparse
import json
import os
import shutil
import sys
import tempfile

from tests.harness import verdict

from . import hdfs_compare, jobs_compare, limits, prerequisites, production, redis_compare, report, rows, s3_compare, side_by_side, systems

ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
# The comparisons that have their own module.
OTHERS = {"redis": redis_compare, "hdfs": hdfs_compare, "s3": s3_compare, "jobs": jobs_compare}


def arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("against", nargs="*", help="zookeeper, etcd, redis, hdfs, s3, jobs (default: the first two)")
    parser.add_argument("--quorate", default=os.path.join(ROOT, os.environ.get("CARGO_TARGET_DIR", "target"), "release/quorate"), help="the binary (cargo build --release)")
    parser.add_argument("--rivals", default=os.path.join(ROOT, "bench/rivals"), help="the scripts that start the other systems (default: bench/rivals)")
    parser.add_argument("--rounds", type=int, default=3, help="pairs (default 3)")
    parser.add_argument("--seconds", type=int, default=10, help="how long each row is measured (default 10)")
    parser.add_argument("--rows", help="which rows, by name (default: all); the others keep their saved results")
    parser.add_argument("--entries", type=int, default=1_000_000, help="how many the row `entries` makes (default 1,000,000)")
    parser.add_argument("--file-mib", type=int, default=1024, help="hdfs: the size of the large file; the row `huge` uses ten times that (default 1024)")
    parser.add_argument("--job-mb", type=int, default=1000, help="jobs: the size of the sort; word counts read half as much (default 1000)")
    parser.add_argument("--out", default=os.path.join(ROOT, "target/compare"), help="where the results go (default: target/compare)")
    parser.add_argument("--dir", help="where the servers keep their data (default: /tmp, or /var/tmp if /tmp is in memory)")
    return parser.parse_args()


def chosen(options, service):
    every = rows.rows(service, options.entries)
    if not options.rows:
        return every
    wanted = options.rows.split(",")
    unknown = set(wanted) - {row.name for row in every}
    if unknown:
        sys.exit("compare: no row %s; there are: %s" % (min(unknown), ", ".join(row.name for row in every)))
    return [row for row in every if row.name in wanted]


def add_saved_rows(facts: dict, path: str) -> None:
    """Keeps the saved results of the rows that were not measured. Each pair of figures still comes from one run."""
    with open(path) as file:
        saved = json.load(file)
    if saved.get("tls") and saved["versions"] == facts["versions"] and len(saved["rounds"]) == len(facts["rounds"]):
        for new, old in zip(facts["rounds"], saved["rounds"], strict=True):
            new["limits"] = old["limits"]
            for system in facts["versions"]:
                new[system].pop("loaded", None)
                new[system] = old[system] | new[system]


def compare(options, rival_class):
    name, service = rival_class.name, rival_class.service
    wanted = chosen(options, service)
    with tempfile.TemporaryDirectory(prefix="quorate-compare.", dir=options.dir) as folder:
        pair = [production.Quorate(options.quorate, service), rival_class(options.quorate, options.rivals, folder)]
        machine = [{"limits": limits.measure(folder)} for _ in range(options.rounds)]
        rounds = [a | b for a, b in zip(machine, side_by_side.measure(pair, wanted, options.rounds, options.seconds), strict=True)]
        versions = {system.name: system.version() for system in pair}
    facts = {"rival": name, "tls": True, "versions": versions, "rounds": rounds}
    saved = os.path.join(options.out, name + ".json")
    if options.rows and os.path.exists(saved):
        add_saved_rows(facts, saved)
    wanted = [row for row in rows.rows(service, options.entries) if row.name in rounds[0][name]]
    tables = report.tables(facts, wanted, f"bench/compare {name} --seconds {options.seconds}")
    for ending, text in [("json", json.dumps(facts, indent=1) + "\n"), ("svg", report.plot(facts, wanted)), ("md", tables)]:
        with open(os.path.join(options.out, "%s.%s" % (name, ending)), "w") as file:
            file.write(text)
    print(tables)


def main():
    options = arguments()
    names = options.against or list(systems.RIVALS)
    if unknown := set(names) - {*systems.RIVALS, *OTHERS}:
        sys.exit("compare: no rival %s; there are: %s" % (min(unknown), ", ".join([*systems.RIVALS, *OTHERS])))
    prerequisites.check(names, options)
    options.quorate = os.path.abspath(shutil.which(options.quorate))
    options.dir = tempfile.tempdir = os.path.abspath(options.dir or prerequisites.temporary_folder_on_disk())
    for folder in (options.dir, options.out):
        os.makedirs(folder, exist_ok=True)
    for name in names:
        if name in OTHERS:
            OTHERS[name].compare(options)
        else:
            compare(options, systems.RIVALS[name])


if __name__ == "__main__":
    with verdict.judged():
        main()
