"""An operator works while the first of three voters is silent: it closes no connection, and answers nothing.

    silent_host.py --quorate target/release/quorate [--stopped] [--all-verbs]

The host's packets are dropped, or with --stopped its processes are stopped by a signal.
"""

import argparse
import contextlib
import datetime
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import redis
from findings_site import PATIENCE_S, Site

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, wait_until
from secure_cluster import REDIS

ANSWER_S = 30
DONE, REFUSED, WAITS = 0, 1, None
KEYS = [f"job{number}" for number in range(12)]
REPOSITORY = "--repository {dir}/backups --password-file password"

# Each row is a command, its exit code, and a part of its output. A command that WAITS is interrupted once it has printed that.
Verb = tuple[str, int | None, str]
VERBS: list[Verb] = [
    ("node remove 2", REFUSED, "nothing was changed"),
    ("node move 2 10.77.0.2:7999", REFUSED, "nothing was changed"),
    ("redis create cache --maxmemory 16M", DONE, ""),
]
OTHER_VERBS: list[Verb] = [
    ("node remove 2 --force", REFUSED, "nothing was changed"),
    ("member remove 3", REFUSED, "nothing was changed"),
    ("node demote 2", REFUSED, ""),
    ("node list", DONE, ""),
    ("node add 10.77.0.2:7998", REFUSED, "nothing was changed"),
    ("node add 10.77.0.2:7998 --learner", DONE, ""),
    ("node promote 4", REFUSED, "nothing was changed"),
    ("node remove 4", DONE, ""),
    ("node lead 1", REFUSED, ""),
    ("node lead 2", DONE, ""),
    ("node drain 2", WAITS, "it holds"),
    ("node drain 2 --cancel", DONE, ""),
    ("restart", WAITS, "n1 does not answer"),
    ("restart --cancel", DONE, ""),
    ("upgrade --hold", WAITS, "n1 does not answer"),
    ("upgrade --cancel", DONE, ""),
    ("upgrade --finish", REFUSED, "n1"),
    ("config set files.dead_after_ms 20s", DONE, ""),
    ("config get", DONE, ""),
    ("config unset files.dead_after_ms", DONE, ""),
    ("clock confirm {today}", DONE, ""),
    ("invite", DONE, "qrt1_"),
    ("user add shop --grant etcd:/shop/ --grant zookeeper:/shop", DONE, ""),
    ("user grant shop s3:photos", DONE, ""),
    ("user key add shop", DONE, ""),
    ("user rotate shop --keep-old", DONE, ""),
    ("user rotate shop --finish", DONE, ""),
    ("user renew shop", DONE, ""),
    ("user revoke shop s3:photos", DONE, ""),
    ("user refusals shop", DONE, ""),
    ("user list", DONE, "shop"),
    ("user remove shop", DONE, ""),
    ("redis set cache --maxmemory 32M", DONE, ""),
    ("redis list", DONE, "cache"),
    ("export redis --instance cache --to cache.rdb", DONE, ""),
    ("redis delete cache --yes", DONE, ""),
    ("view list", DONE, ""),
    ("fs drain 2", WAITS, "waiting for the chunks"),
    ("fs drain 2 --cancel", DONE, ""),
    ("fs mkdir /photos", DONE, ""),
    ("fs quota /photos --space 1G", DONE, ""),
    ("fs snapshot create /photos monday", DONE, ""),
    ("fs fsck /", REFUSED, "under-replicated"),
    ("mr list", DONE, ""),
    ("guest list", DONE, ""),
    ("log skip --group kv --index 1", REFUSED, ""),
    (f"backup {REPOSITORY}", WAITS, "no replica of queue"),
    (f"restore {REPOSITORY} --path /file --as /restored", DONE, ""),
    (f"backup schedule set {REPOSITORY} --every 1d", DONE, ""),
    ("backup schedule remove", DONE, ""),
    ("backup authority keep --recovery-secret-file secret", DONE, ""),
    ("backup authority omit", DONE, ""),
    ("authority rotate", DONE, ""),
    ("authority retire", REFUSED, "n1"),
    ("authority abandon", DONE, ""),
]


def connect(site: Site, login: str) -> redis.Redis:
    authority = str(site.admin / "ca.pem")
    return redis.Redis(site.network.address(2), REDIS, username=login, password=site.token, ssl=True, ssl_ca_certs=authority, socket_timeout=ANSWER_S)


def check_writes(site: Site) -> None:
    with connect(site, "admin") as client:
        assert client.set("key", "value")
    site.upload(2, f"/{time.monotonic_ns()}", 2)
    site.quorate("kv", "put", "key", "value")
    site.quorate("zk", "set", "/znode", "value")


def a_voter_with_the_only_replica_stays(site: Site) -> None:
    site.quorate("redis", "create", "queue", "--replicas", 1, "--shards", 3, "--maxmemory", "48M")
    with connect(site, "admin.queue") as client:
        assert all(client.set(key, key) for key in KEYS)
    done = site.run("node", "remove", 3)
    assert done.returncode == REFUSED and "only replica of a chain" in done.stderr, done


def stop_processes(pid: int) -> None:
    os.kill(pid, signal.SIGSTOP)
    for children in Path(f"/proc/{pid}/task").glob("*/children"):
        for child in children.read_text().split():
            stop_processes(int(child))


def run_verb(site: Site, command: str, code: int | None, text: str) -> str:
    words = command.format(dir=site.dir, today=datetime.datetime.now(datetime.UTC).date()).split()
    output, began = site.dir / "output", time.monotonic()
    with output.open("w") as out:
        process = subprocess.Popen([site.binary, *words, "--cluster", site.admin], cwd=site.dir, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
    with contextlib.suppress(AssertionError):
        wait_until("an answer", lambda: process.poll() is not None or (code is WAITS and text in output.read_text()), ANSWER_S)
    found, took_s = process.poll(), time.monotonic() - began
    process.kill()
    process.wait()
    assert found == code and text in output.read_text(), (found, output.read_text())
    check_writes(site)
    return f"{'waits' if code is WAITS else f'exit {code}'} after {took_s:.1f} s"


def the_silent_voter_leaves_with_only_its_own_shard(site: Site) -> None:
    site.quorate("node", "remove", 1)
    wait_until("all shards", lambda: "data_unavailable" not in site.names_in_status(2), PATIENCE_S, 0.5)
    with connect(site, "admin.queue") as client:
        kept = [key for key in KEYS if client.get(key) == key.encode()]
        assert 0 < len(kept) < len(KEYS), kept
        assert all(client.set(key, key) for key in KEYS)
    check_writes(site)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--stopped", action="store_true")
    parser.add_argument("--all-verbs", action="store_true")
    args, record = parser.parse_args(), Record()
    namespaces.enter()
    with Site(str(Path(args.quorate).resolve())) as site:
        site.quorate("config", "set", "voters", 3)
        site.join(2)
        site.join(3)
        site.use_all_services()
        site.quorate("config", "unset", "voters")
        site.quorate("zk", "create", "/znode", "")
        (site.dir / "password").write_text("a long password for the backups\n")
        record.case("a voter with the only replica stays", a_voter_with_the_only_replica_stays, site)
        if args.all_verbs:
            site.quorate("backup", *REPOSITORY.format(dir=site.dir).split())
        if args.stopped:
            stop_processes(site.processes[1].pid)
        else:
            site.network.cut(1)
        wait_until("the silence to show", lambda: "n1 does not answer" in site.run("status").stdout, PATIENCE_S)
        for verb in VERBS + (OTHER_VERBS if args.all_verbs else []):
            record.case(verb[0].replace(f" {REPOSITORY}", ""), run_verb, site, *verb)
        record.case("the silent voter leaves with only its own shard", the_silent_voter_leaves_with_only_its_own_shard, site)
        if record.failed:
            print(site.run("status").stdout, (site.dir / "n2.log").read_text()[-3_000:])
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
