"""A state machine panics at an entry on every replica. Its group is parked, and all other services continue.

    panics.py --quorate "$(.ci/build-planted)" --corrected target/release/quorate [CASE...]

The program has no switch that causes a panic, so `--quorate` must be built with planted-panics.patch. Each case has its own cluster.
"""

import argparse
import contextlib
import json
import os
import re
import shutil
import signal
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, wait_until
from secure_cluster import ADMIN, ETCD, HOST, ZOOKEEPER, Proof, SecureCluster
from service_clients import CLIENTS, GROUPS, NODES, PATIENCE, Etcd, Jobs, b64, groups, slowest, status, unharmed, use_every_service, wait_until_well

MARKER = "planted-panic"
POISONS = {
    "zookeeper": f"quorate zk create /{MARKER}-zookeeper",
    "etcd": f"etcdctl put {MARKER}-etcd value",
    "files": f"quorate fs mkdir /{MARKER}-files",
    "jobs": f"quorate mr run wordcount --detach --name {MARKER}-jobs --input /words --output /never",
    "guests": f"quorate guest run {MARKER}-guests kv.wasm --port 4100",
    "system": f"quorate user add {MARKER}-system --grant etcd",
}
# Each command reads what its service has acknowledged.
LISTINGS = {
    "zookeeper": "quorate zk ls /; quorate zk ls /load",
    "etcd": "etcdctl get --prefix '' --keys-only",
    "files": "quorate fs ls /; quorate fs ls /load; quorate fs cat /words",
    "jobs": "quorate mr list --json",
    "guests": "quorate guest list",
    "system": "quorate user list",
}
SEGMENT_BYTES = 1 << 20


def health(cluster: SecureCluster, node: int) -> int:
    return cluster.request(Proof(), ADMIN + node - 1, "GET", "/health")[0]


def parked_at(cluster: SecureCluster, name: str, nodes: tuple[int, ...] = NODES) -> int:
    """Waits until a group is parked on these nodes, and returns the entry's index."""

    def index() -> int | None:
        outages = [groups(cluster, node).get(name, {}).get("outage", {}) for node in nodes]
        return outages[0]["index"] if all(it.get("kind") == "parked" and it["index"] == outages[0]["index"] for it in outages) else None

    return int(wait_until(f"the parking of {name}", index, PATIENCE, 0.2))


def park(cluster: SecureCluster, service: str) -> int:
    done = cluster.run(cluster.admin, f"timeout 5 {POISONS[service]}")
    assert done.returncode != 0, done.stdout
    return parked_at(cluster, GROUPS.get(service, service))


def restart_all(cluster: SecureCluster) -> None:
    cluster.stop_all()
    # `up` does not wait for a node that `node start` has started, whose last thread closes its ports.
    wait_until("free ports", lambda: not has_listeners(), PATIENCE)
    cluster.start_all()


def has_listeners() -> bool:
    """Whether any socket of this network namespace listens."""
    return any(line.split()[3] == "0A" for table in Path("/proc/net").glob("tcp*") for line in table.read_text().splitlines())


def runs(cluster: SecureCluster) -> list[Any]:
    """Changes if a node exits, and also if it starts again in its process because a part has failed."""
    return [(it["pid"], it.get("failures", [])) for it in (status(cluster, node) for node in NODES)]


def skip(cluster: SecureCluster, group: str, index: int, *options: str) -> None:
    skipped = json.loads(cluster.quorate("log", "skip", "--group", group, "--index", str(index), "--json", *options))
    assert (skipped["index"], skipped["serving"]) == (index, True), skipped


def refusal(cluster: SecureCluster, service: str) -> str:
    """What a parked service tells its clients."""
    if service == "zookeeper":
        # Its protocol has no error with a text, so sessions are only closed.
        tls = '-quiet -CAfile "$ETCDCTL_CACERT" -cert n1/admin/user.pem -key n1/admin/user.key'
        return cluster.run(cluster.admin, f"printf srvr | timeout 60 openssl s_client {tls} -connect {HOST}:{ZOOKEEPER}").stdout
    request = "quorate guest stop none" if service == "guests" else LISTINGS[service].split(";")[0]
    done = cluster.run(cluster.admin, f"timeout 100 {request}")
    assert done.returncode not in (0, 124), done
    return done.stderr


def check_what_operators_see(cluster: SecureCluster, name: str, index: int) -> None:
    for words in (f"{name} is parked at the entry {index}@", "a planted panic", f"--group {name} --index {index}"):
        cluster.refused(cluster.admin, "quorate status --strict", words)
    assert [health(cluster, node) for node in NODES] == [200] * 3
    metrics = cluster.request(Proof.of(cluster.admin), ADMIN, "GET", "/metrics")[1].decode()
    assert f'quorate_raft_parked{{group="{name}"}} 1\n' in metrics and '{finding="group_parked",severity="error"} 1\n' in metrics


def a_service_is_parked(service: str, cluster: SecureCluster) -> str:
    name, others = GROUPS[service], [it for it in CLIENTS if it != service]
    use_every_service(cluster)
    with unharmed(cluster, 1, [service]) as own:
        pass
    kept = {"jobs": {"wordcount"}, "guests": {"kv"}}.get(service, own[service].acknowledged)
    cluster.refused(cluster.admin, f"quorate log skip --group {name} --index 1", "is not parked")
    before = runs(cluster)
    with unharmed(cluster, 1, others) as loads:
        index = park(cluster, service)
        note = f"parked at {index}; the others' slowest request took {slowest(loads)}"
        check_what_operators_see(cluster, name, index)
        text = refusal(cluster, service)
        assert "the service is parked" in text, text
        cluster.refused(cluster.admin, "quorate backup --repository repository --unencrypted-secrets", "the service is parked")
        single_file = "quorate backup --to file.backup --unencrypted-secrets"
        if service in ("files", "jobs", "guests"):
            cluster.shell(cluster.admin, single_file)  # It never holds their data.
        else:
            cluster.refused(cluster.admin, single_file, "the service is parked")
    assert runs(cluster) == before

    restart_all(cluster)
    assert parked_at(cluster, name) == index
    with unharmed(cluster, 2, others):
        check_what_operators_see(cluster, name, index)

    command = f"quorate log skip --group {service} --index"
    cluster.refused(cluster.admin, f"{command} {index + 1}", f"has stopped at index {index}")
    cluster.refused(cluster.add("operator", "members", "status"), f"{command} {index}", "admin")
    cluster.kill(3)
    cluster.refused(cluster.admin, f"{command} {index}", "may have applied and acknowledged the entry")
    if service in ("etcd", "jobs"):
        skip(cluster, service, index, "--lose-writes-of", "3")
        cluster.start(3)
        note += "; skipped without n3"
    else:
        cluster.start(3)
        parked_at(cluster, name)
        cluster.refused(cluster.admin, f"{command} {index} --lose-writes-of 3", "n3 is running")
        skip(cluster, service, index)
    audit = [json.loads(line) for log in cluster.dir.glob("n*/data/audit.log") for line in log.read_text().splitlines()]
    assert [it["user"] for it in audit if f"/skip/{service}/{index}" in it["action"] and it["outcome"] == "200"] == ["admin"], audit

    for is_restarted in (False, True):
        if is_restarted:
            restart_all(cluster)
        wait_until_well(cluster)
        listing = cluster.shell(cluster.admin, LISTINGS[service])
        assert all(it in listing for it in kept) and MARKER not in listing, listing
        with unharmed(cluster, 3, CLIENTS):
            pass
    cluster.shell(cluster.admin, "quorate mr run wordcount --input /words --output /again; quorate guest run again kv.wasm --port 4200")
    return note


def a_job_waits_for_files(cluster: SecureCluster) -> None:
    """The task computes until files is parked, so it fails when it writes its output. It has only one attempt."""
    use_every_service(cluster)
    job = cluster.quorate("mr", "run", "--detach", "--attempts", "1", "--no-backups", "--mapper", "sleep 8; cat", "--reduces", "0", "--input", "/words", "--output", "/late")
    with contextlib.closing(Jobs(cluster, 1)) as client:
        path = "/jobs/" + re.findall(r"\d+", job)[0]
        wait_until("the task's start", lambda: "running" in json.dumps(client.call(ADMIN, "GET", f"{path}/attempts")), PATIENCE)
        index = park(cluster, "files")
        waiting = client.call(ADMIN, "GET", f"{path}?wait_ms=45000")
        assert waiting["state"] == "running", waiting
        skip(cluster, "files", index)
        ended = client.call(ADMIN, "GET", f"{path}?wait_ms=60000")
        assert ended["state"] == "succeeded", ended
    assert cluster.shell(cluster.admin, "quorate fs cat /late/part-00000").strip() == "to be or not to be"


def the_log_stays_bounded(cluster: SecureCluster) -> str:
    for config in cluster.dir.glob("n*/quorate.toml"):
        config.write_text(f"segment_bytes = {SEGMENT_BYTES}\n{config.read_text()}")
    restart_all(cluster)
    cluster.quorate("zk", "create", "/kept")
    index = park(cluster, "zookeeper")
    value, sizes = b64("x" * (64 << 10)), []
    with contextlib.closing(Etcd(cluster, 1)) as client:
        for _ in range(40):
            for _ in range(16):
                revision = client.call(ETCD, "POST", "/v3/kv/put", {"key": b64("key"), "value": value})["header"]["revision"]
            client.call(ETCD, "POST", "/v3/kv/compaction", {"revision": revision})
            sizes.append(max(status(cluster, node)["segment_bytes"] for node in NODES))
    written = 40 * 16 * (64 << 10)
    assert max(sizes[20:]) < written / 2, sizes
    restart_all(cluster)
    assert parked_at(cluster, "coordination") == index
    skip(cluster, "zookeeper", index)
    assert "kept" in cluster.quorate("zk", "ls", "/")
    return f"at most {max(sizes[20:]) >> 20} MiB of log after {written >> 20} MiB of writes"


def members_change_while_a_group_is_parked(cluster: SecureCluster) -> None:
    cluster.shell(cluster.admin, "etcdctl put kept value")
    index = park(cluster, "etcd")
    cluster.options += ("--workers", "1")
    restart_all(cluster)
    cluster.quorate("node", "drain", "3")
    cluster.quorate("config", "set", "replace_dead_voters", "5000")
    cluster.kill(3)
    wait_until("the new voter", lambda: all(it["voters"] == [1, 2, 4] for it in groups(cluster, 1).values()), PATIENCE, 0.5)
    assert parked_at(cluster, "kv", (1, 2, 4)) == index
    wait_until("the skip", lambda: cluster.run(cluster.admin, f"quorate log skip --group kv --index {index}").returncode == 0, PATIENCE, 0.5)
    with contextlib.closing(Etcd(cluster, 4)) as client:
        assert client.call(ETCD, "POST", "/v3/kv/range", {"key": b64("kept")})["count"] == "1"


def a_corrected_build_applies_the_entry(corrected: str, cluster: SecureCluster) -> None:
    use_every_service(cluster)
    index = park(cluster, "files")
    cluster.quorate("restart", "--timeout", "60")
    assert parked_at(cluster, "files") == index
    os.replace(shutil.copy(corrected, f"{cluster.binary}.new"), cluster.binary)
    cluster.quorate("restart", "--timeout", "60")
    wait_until_well(cluster)
    assert MARKER in cluster.shell(cluster.admin, LISTINGS["files"])
    cluster.refused(cluster.admin, f"quorate log skip --group files --index {index}", "is not parked")


def the_system_group_is_parked(cluster: SecureCluster) -> str:
    use_every_service(cluster)
    cluster.add("kept", "etcd")
    before = runs(cluster)
    with unharmed(cluster, 1, CLIENTS) as loads:
        index = park(cluster, "system")
        note = f"parked at {index}; the others' slowest request took {slowest(loads)}"
        check_what_operators_see(cluster, "system", index)
        cluster.refused(cluster.admin, "quorate user add late --grant etcd", "the system group has failed")
    assert runs(cluster) == before
    restart_all(cluster)
    assert parked_at(cluster, "system") == index
    with unharmed(cluster, 2, CLIENTS):
        cluster.refused(cluster.admin, f"quorate log skip --group system --index {index}", "stop all")
        cluster.refused(cluster.admin, f"quorate log skip n1 --group system --index {index}", "in use")
    cluster.stop_all()
    cluster.refused(cluster.admin, f"quorate log skip n1 --group system --index {index + 1}", f"has stopped at index {index}")
    for node in NODES:
        cluster.quorate("log", "skip", f"n{node}", "--group", "system", "--index", str(index))
    for name in ("second", "third"):
        restart_all(cluster)
        wait_until_well(cluster)
        cluster.add(name, "etcd")
        listing = cluster.shell(cluster.admin, LISTINGS["system"])
        assert "kept" in listing and MARKER not in listing, listing
    return note


def the_views_group_is_parked(cluster: SecureCluster) -> str:
    """Only Redis depends on it. The end of a Redis process changes the view."""
    use_every_service(cluster)
    planted, before = groups(cluster, 1)["views"]["last"] + 1, runs(cluster)
    Path(os.environ["PLANTED_PANIC_VIEWS"]).write_text(str(planted))
    with unharmed(cluster, 1, GROUPS) as loads:
        os.kill(status(cluster, 3)["redis"]["pid"], signal.SIGKILL)
        assert parked_at(cluster, "views") == planted
        note = f"parked at {planted}; the others' slowest request took {slowest(loads)}"
        check_what_operators_see(cluster, "views", planted)
        cluster.refused(cluster.admin, "quorate backup --to file.backup", "the service is parked")
        skip(cluster, "views", planted)
    assert runs(cluster) == before
    wait_until_well(cluster)
    with contextlib.closing(CLIENTS["redis"](cluster, 3)) as client:
        assert client.written() == {"first"}
    return note


def with_cluster(binary: Path, case: Callable[[SecureCluster], str | None], logs: Path | None) -> str | None:
    """Runs a case with copies of the programs, which it may replace."""
    with tempfile.TemporaryDirectory(dir=binary.parent) as programs:
        for program in binary.parent.glob("quorate-guest"):
            shutil.copy(program, programs)
        os.environ["PLANTED_PANIC_VIEWS"] = f"{programs}/views"
        cluster = SecureCluster(str(shutil.copy(binary, f"{programs}/quorate")))
        try:
            with cluster:
                try:
                    return case(cluster)
                except AssertionError:
                    print(cluster.run(cluster.admin, "quorate status").stdout)
                    raise
        finally:
            for log in cluster.dir.glob("n*/node.log") if logs else []:
                shutil.copy(log, f"{logs}-{log.parent.name}.log")
            shutil.rmtree(cluster.dir)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True, type=Path, help="a build with the planted panics")
    parser.add_argument("--corrected", required=True, help="a build without them")
    parser.add_argument("--logs", type=Path, help="keep the nodes' logs in this directory")
    parser.add_argument("cases", nargs="*")
    args = parser.parse_args()
    cases: dict[str, tuple[str, Callable[[SecureCluster], str | None]]] = {
        **{service: (f"{service} is parked, and skips the entry", partial(a_service_is_parked, service)) for service in GROUPS},
        "system": ("the system group is parked, and skips the entry offline", the_system_group_is_parked),
        "views": ("the views group is parked, and skips the entry", the_views_group_is_parked),
        "job": ("a job waits for files without using up attempts", a_job_waits_for_files),
        "log": ("a parked group does not pin the log", the_log_stays_bounded),
        "members": ("a join, a drain and a new voter while etcd is parked", members_change_while_a_group_is_parked),
        "corrected": ("a rolling restart installs a corrected build", partial(a_corrected_build_applies_the_entry, args.corrected)),
    }
    namespaces.enter()
    record = Record()
    for name in args.cases or cases:
        title, case = cases[name]
        record.case(title, with_cluster, args.quorate.resolve(), case, args.logs and args.logs / name)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
