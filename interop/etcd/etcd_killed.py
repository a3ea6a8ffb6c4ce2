"""The files of an etcd that was killed before it wrote its database: what only its log has is imported too.

    etcd_killed.py --quorate target/release/quorate [--etcd etcd] [--etcdctl etcdctl]

An etcd that writes its database once an hour is given a history of puts, deletions, transactions, leases, compactions, users and roles, and is
killed with -9. `quorate import etcd` reads its data directory. etcd itself starts again over the same files, and must show what a node of ours shows.
Ends with `N passed, M failed`.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import wait_until
from etcd_snapshot import OneEtcd, differences, history, passwords, seen
from etcdctl import Ctl, Judge, Quorate

ROOT = ["--user", "root:secret"]
LATE = ("--backend-batch-interval", "1h", "--backend-batch-limit", "1000000")


def ready(ctl: Ctl) -> Ctl:
    wait_until("a server that answers", lambda: ctl.run(["endpoint", "health"])[2] == 0, 60, 0.3)
    return ctl


def as_root(ctl: Ctl) -> Ctl:
    ctl.user = ROOT
    return ready(ctl)


def write(ctl: Ctl) -> None:
    """A history, and then what only the log has: etcd writes its database when users change, but not for writes of users, some of which it refuses."""
    history(ctl)
    ctl.run(["role", "grant-permission", "reader", "readwrite", "mine/", "--prefix"])
    ctl.run(["auth", "enable"])
    for user, key, allowed in (("ann:pw", "mine/1", True), ("ann:pw", "k/11", False), ("root:secret", "k/11", True)):
        ctl.user = ["--user", user]
        done = ctl.run(["put", key, "by " + user])
        assert (done[2] == 0) == allowed, (user, key, done)
    for number in range(20):
        assert ctl.run(["put", f"k/{number:02}", f"late {number}"])[2] == 0
    ctl.run(["del", "--prefix", "k/1"])
    ctl.run(["txn"], '\n\nput t/3 three\ndel t/1\n\n\n')
    lease = ctl.run(["lease", "grant", "3000"])[0].split()[1]
    ctl.run(["put", "leased/3000", "x", "--lease", lease])
    ctl.run(["lease", "revoke", ctl.run(["lease", "list"])[0].split()[3]])


def imported(binary: str, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([binary, "import", "etcd", *words], check=False, capture_output=True, text=True, timeout=60)


def run(judge: Judge, args: argparse.Namespace, place: str) -> None:
    member = os.path.join(place, "etcd")
    with OneEtcd(args.etcd, member, LATE) as etcd:
        write(ready(Ctl(etcd, args.etcdctl)))
        database = os.path.join(member, "member", "snap", "db")
        busy = imported(args.quorate, "--from", member)
        judge.tell("the files of an etcd that runs are refused", busy.returncode == 65 and "a running etcd" in busy.stderr, busy.stderr)
        etcd.member.kill()
        etcd.member.wait()
    alone = os.path.join(place, "alone.db")
    shutil.copy(database, alone)
    refused = imported(args.quorate, "--from", alone)
    judge.tell("a database without its log is refused", refused.returncode == 65, refused.stderr)
    node = os.path.join(place, "ours", "data", "n1")
    ran = imported(args.quorate, "--from", member, "--to", node)
    told = " ".join(ran.stdout.split())
    judge.tell("quorate import etcd: " + told, ran.returncode == 0 and "that only the log has" in told, ran.stderr)
    with OneEtcd(args.etcd, member) as etcd:
        wanted = seen(as_root(Ctl(etcd, args.etcdctl)))
    with Quorate(args.quorate, 1, directory=os.path.join(place, "ours")) as ours:
        ctl = as_root(Ctl(ours, args.etcdctl))
        found = seen(ctl)
        differ = differences(wanted, found)
        told = "\n".join(f"  {key}\n    etcd's {wanted.get(key)!s:.300}\n    ours   {found.get(key)!s:.300}" for key in differ)
        judge.tell("we show what etcd shows when it starts again", not differ, told)
        judge.tell("we know etcd's users' passwords", *passwords(ctl))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--etcdctl", default=shutil.which("etcdctl"))
    parser.add_argument("--etcd", metavar="BINARY", default=shutil.which("etcd"))
    args = parser.parse_args()
    args.quorate = os.path.abspath(args.quorate)
    if not args.etcdctl or not args.etcd:
        sys.exit("etcd_killed.py: install etcd-client and etcd-server, or name them with --etcdctl and --etcd")
    judge = Judge("etcd_killed")
    with tempfile.TemporaryDirectory(prefix="quorate-killed-") as place:
        run(judge, args, place)
    print(f"{judge.passed} passed, {judge.failed} failed")
    return 1 if judge.failed else 0


if __name__ == "__main__":
    sys.exit(main())
