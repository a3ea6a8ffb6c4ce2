"""A state machine panics at an entry on every replica. Its group is parked, and all other services continue.

The program has no switch that causes a panic, so these nodes are built with planted-panics.patch.
"""

import json
import os
import re
import shutil
import signal
from pathlib import Path

import pytest

from tests.harness import MIB, QUORATE, Cluster, eventually, faults, step, tools, verdict, wait_until
from tests.zookeeper.wire import four_letter_word

from .services import GROUPS, LOADS, all_but, unharmed, use_every_service

PLANTED = tools.Planted("panics")
pytestmark = [pytest.mark.long, pytest.mark.needs(tools.GUESTS, tools.ETCDCTL, PLANTED)]

MARKER = "planted-panic"
POISONS = {
    "zookeeper": f"quorate zk create /{MARKER}-zookeeper",
    "etcd": f"etcdctl put {MARKER}-etcd value",
    "files": f"quorate fs mkdir /{MARKER}-files",
    "jobs": f"quorate mr run wordcount --detach --name {MARKER}-jobs --input /words --output /never",
    "guests": f"quorate guest run {MARKER}-guests kv.wasm --port 4100",
    "system": f"quorate user add {MARKER}-system --grant etcd",
}
# Each command would show its service's poison.
LISTINGS = {
    "zookeeper": "quorate zk ls /",
    "etcd": "etcdctl get --prefix '' --keys-only",
    "files": "quorate fs ls /",
    "jobs": "quorate mr list --json",
    "guests": "quorate guest list",
}


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    """It runs a copy of the build, which a test may replace."""
    verdict.expect_panic("a planted panic", "the backtrace of the panic")
    verdict.expect_error("a planted panic", "the replica cannot apply an entry")
    monkeypatch.setenv("PLANTED_PANIC_VIEWS", str(tmp_path / "views"))
    (tmp_path / "quorate-guest").symlink_to(QUORATE.with_name("quorate-guest"))
    with Cluster(binary=Path(shutil.copy(PLANTED.path, tmp_path))) as cluster:
        yield cluster
    cluster.binary.unlink()


def parked_at(cluster, group):
    """Waits until the group is parked on all voters, and returns the entry's index."""

    def index():
        outages = [node.groups().get(group, {}).get("outage", {}) for node in cluster.voters]
        assert all(it.get("kind") == "parked" and it["index"] == outages[0]["index"] for it in outages), outages
        return outages[0]["index"]

    return eventually(index)


def park(cluster, service):
    assert cluster.admin.run(f"timeout 5 {POISONS[service]}").returncode != 0
    return parked_at(cluster, GROUPS.get(service, service))


def stop_all(cluster):
    for node in cluster:
        node.signal(signal.SIGTERM)
    assert {node.wait_for_exit() for node in cluster} == {0}


def restart_all(cluster):
    stop_all(cluster)
    cluster.start()
    eventually(lambda: [node.get("/health") for node in cluster])


def runs(cluster):
    """Changes if a node starts again in its process because a part has failed."""
    return [node.status().get("failures", []) for node in cluster]


def skip(cluster, group, index, flags=""):
    skipped = cluster.admin.json(f"log skip --group {group} --index {index} {flags}")
    assert (skipped["index"], skipped["serving"]) == (index, True)


def check_what_operators_see(cluster, group, index):
    cluster.admin.fails("quorate status --strict", f"{group} is parked at the entry {index}@", "a planted panic", f"--group {group} --index {index}")
    assert [cluster.admin.but(certificate=None, token="").request("GET", "/health", at=node).status for node in cluster] == [200] * 3
    metrics = cluster[1].get("/metrics")
    assert f'quorate_raft_parked{{group="{group}"}} 1\n' in metrics and '{finding="group_parked",severity="error"} 1\n' in metrics


def check_what_clients_see(admin, service):
    parked, single_file = "the service is parked", "quorate backup --to file.backup --unencrypted-secrets --allow-incomplete"
    if service == "zookeeper":
        # Its protocol has no error with a text, so sessions are only closed.
        assert parked in four_letter_word(admin, 1, "srvr")
    else:
        admin.fails("quorate guest stop none" if service == "guests" else LISTINGS[service], parked)
    admin.fails("quorate backup --repository repository --unencrypted-secrets", parked)
    if service in ("files", "jobs", "guests"):
        admin.shell(single_file)  # It never holds their data.
    else:
        admin.fails(single_file, parked)


def skip_after_refusals(cluster, service, index, fault):
    admin, command = cluster.admin, f"quorate log skip --group {service} --index"
    admin.fails(f"{command} {index + 1}", f"has stopped at index {index}")
    cluster.add_user("operator", "members", "status").fails(f"{command} {index}", "admin")
    is_without_n3 = service in ("etcd", "jobs")
    with fault(cluster[3]):
        admin.fails(f"{command} {index}", "may have applied and acknowledged the entry")
        if is_without_n3:
            skip(cluster, service, index, "--lose-writes-of 3")
    if not is_without_n3:
        parked_at(cluster, GROUPS[service])
        wait_until("n3 to be heard", lambda: "node_down" not in cluster.findings())
        admin.fails(f"{command} {index} --lose-writes-of 3", "n3 is running")
        skip(cluster, service, index)
    audit = [json.loads(line) for log in cluster.dir.glob("n*/data/audit.log") for line in log.read_text().splitlines()]
    assert [it["user"] for it in audit if f"/skip/{service}/{index}" in it["action"] and it["outcome"] == "200"] == ["admin"]


@pytest.mark.parametrize(("service", "fault"), [
    ("zookeeper", faults.killed), ("etcd", faults.cut), ("files", faults.frozen), ("jobs", faults.killed), ("guests", faults.frozen)])
def test_a_service_is_parked_and_skips_the_entry(cluster, service, fault):
    group, own = GROUPS[service], use_every_service(cluster)[service]
    cluster.admin.fails(f"quorate log skip --group {group} --index 1", "is not parked")
    before = runs(cluster)
    with step("the panic"), unharmed(cluster[1], all_but(service)):
        index = park(cluster, service)
        check_what_operators_see(cluster, group, index)
        check_what_clients_see(cluster.admin, service)
    assert runs(cluster) == before

    with step("a restart"):
        restart_all(cluster)
        assert parked_at(cluster, group) == index
        with unharmed(cluster[2], all_but(service)):
            check_what_operators_see(cluster, group, index)
    skip_after_refusals(cluster, service, index, fault)

    for is_restarted in (False, True):
        if is_restarted:
            restart_all(cluster)
        cluster.wait_until_healthy()
        with unharmed(cluster[3], LOADS):
            assert MARKER not in cluster.admin.shell(LISTINGS[service])
            own.read_back()
    cluster.admin.shell("quorate mr run wordcount --input /words --output /again; quorate guest run again kv.wasm --port 4200")


def test_the_system_group_is_parked_and_skips_the_entry_offline(cluster):
    use_every_service(cluster)
    cluster.add_user("kept", "etcd")
    before = runs(cluster)
    with unharmed(cluster[1], LOADS):
        index = park(cluster, "system")
        check_what_operators_see(cluster, "system", index)
        cluster.admin.fails("quorate user add late --grant etcd", "the system group has failed")
    assert runs(cluster) == before
    restart_all(cluster)
    assert parked_at(cluster, "system") == index
    with unharmed(cluster[2], LOADS):
        cluster.admin.fails(f"quorate log skip --group system --index {index}", "stop all")
        cluster.admin.fails(f"quorate log skip {cluster[1].dir} --group system --index {index}", "in use")
    stop_all(cluster)
    cluster.admin.fails(f"quorate log skip {cluster[1].dir} --group system --index {index + 1}", f"has stopped at index {index}")
    for node in cluster:
        cluster.quorate(f"log skip {node.dir} --group system --index {index}")
    for name, start in (("second", Cluster.start), ("third", restart_all)):
        start(cluster)
        cluster.wait_until_healthy()
        cluster.add_user(name, "etcd")
        listing = cluster.quorate("user list")
        assert "kept" in listing and MARKER not in listing


def test_the_views_group_is_parked_and_skips_the_entry(cluster, tmp_path):
    """Only Redis depends on it. The end of a Redis process changes the view."""
    verdict.expect_error("the replica's process has ended")
    redis = use_every_service(cluster)["redis"]
    before = runs(cluster)
    with unharmed(cluster[1], GROUPS):
        planted = cluster.leader("views").groups()["views"]["last"] + 1
        (tmp_path / "views").write_text(str(planted))
        os.kill(cluster[3].status()["redis"]["pid"], signal.SIGKILL)
        assert parked_at(cluster, "views") == planted
        check_what_operators_see(cluster, "views", planted)
        cluster.admin.fails("quorate backup --to file.backup", "the service is parked")
        skip(cluster, "views", planted)
    assert runs(cluster) == before
    cluster.wait_until_healthy()
    redis.read_back(node=cluster[3])


def test_a_job_waits_for_files_without_using_up_attempts(cluster):
    """The task computes until files is parked, so it fails when it writes its output."""
    use_every_service(cluster)
    job = cluster.quorate("mr run --detach --attempts 1 --no-backups --mapper 'sleep 8; cat' --reduces 0 --input /words --output /late")
    path = "/jobs/" + re.findall(r"\d+", job)[0]
    wait_until("the task's start", lambda: "running" in cluster[1].get(f"{path}/attempts"))
    index = park(cluster, "files")
    assert cluster.admin.request("GET", f"{path}?wait_ms=45000").json()["state"] == "running"
    skip(cluster, "files", index)
    assert cluster.admin.request("GET", f"{path}?wait_ms=60000").json()["state"] == "succeeded"
    assert cluster.quorate("fs cat /late/part-00000").strip() == "to be or not to be"


def test_a_parked_group_does_not_pin_the_log(cluster):
    for node in cluster:
        node.configure({"segment_bytes": MIB})
    restart_all(cluster)
    cluster.quorate("zk create /kept")
    index, sizes = park(cluster, "zookeeper"), []
    with cluster.admin.etcd() as etcd:
        for _ in range(40):
            etcd.call("kv/compaction", revision=max(etcd.put("key", "x" * (MIB // 16)) for _ in range(16)))
            sizes.append(max(node.status()["segment_bytes"] for node in cluster))
    assert max(sizes[20:]) < 20 * MIB
    restart_all(cluster)
    assert parked_at(cluster, "coordination") == index
    skip(cluster, "zookeeper", index)
    assert "kept" in cluster.quorate("zk ls /")


def test_members_change_while_a_group_is_parked(cluster):
    cluster.quorate("kv put kept value")
    index = park(cluster, "etcd")
    restart_all(cluster)
    newcomer = cluster.join("worker")
    cluster.quorate("node drain 3")
    cluster.quorate("config set replace_dead_voters 5000")
    cluster[3].host.cut()
    cluster.forget(cluster[3])
    wait_until("the new voter", lambda: all(it["voters"] == [1, 2, 4] for it in cluster[1].groups().values()))
    newcomer.is_worker = False
    assert parked_at(cluster, "kv") == index
    eventually(lambda: cluster.quorate(f"log skip --group kv --index {index}"))
    assert cluster.admin.etcd(newcomer).get("kept") == "value"


def test_a_rolling_restart_installs_a_corrected_build(cluster):
    use_every_service(cluster)
    index = park(cluster, "files")
    cluster.quorate("restart --timeout 60")
    assert parked_at(cluster, "files") == index
    os.replace(shutil.copy(QUORATE, f"{cluster.binary}.new"), cluster.binary)
    cluster.quorate("restart --timeout 60")
    cluster.wait_until_healthy()
    assert MARKER in cluster.quorate("fs ls /")
    cluster.admin.fails(f"quorate log skip --group files --index {index}", "is not parked")
