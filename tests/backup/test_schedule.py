"""Scheduled backups go on while their node fails and their target goes away. After the loss of every host, an application keeps its old folder."""

import contextlib
import json
import os
import time
from pathlib import Path
from unittest import mock

import pytest

from tests.harness import MIB, Cluster, User, faults, processes, step, tools, wait_until

from .repository import PASSWORD, Repository, password_flag, put_random, with_variables
from .targets import BUCKET, MINIO, minio, second_quorate

pytestmark = pytest.mark.long
SITE = f"s3://{BUCKET}/site"


def schedule_of(cluster):
    return json.loads(cluster.any.get("/backup/schedule"))


def wait_for_schedule(cluster, what, condition):
    return wait_until(what, lambda: (schedule := schedule_of(cluster)) and condition(schedule) and schedule, 300)


def run_now(cluster, code=0):
    return json.loads(cluster.admin.run("quorate backup schedule run --wait --json", code).stdout)


def saving_processes(node):
    """Their command lines, by id."""
    found = {}
    for pid in node.pids():
        with contextlib.suppress(OSError):
            found[pid] = Path(f"/proc/{pid}/cmdline").read_text()
    return {pid: words for pid, words in found.items() if words.startswith("quorate\0backup\0--limit-rate")}


@contextlib.contextmanager
def killed_alone(node):
    """Unlike `faults.killed`, it leaves the node's children to end by themselves."""
    children = saving_processes(node)
    processes.kill(node.pid)
    node.wait_for_exit()
    wait_until("the end of the backup's process", lambda: not any(map(processes.is_alive, children)))
    yield
    node.start()


def replace_the_runner(cluster, fault, secrets):
    runner = cluster[wait_for_schedule(cluster, "a run", lambda it: it["running_on"])["running_on"]]
    [(pid, words)] = wait_until("its process", lambda: saving_processes(runner)).items()
    run = User(ca=cluster.admin.ca, token=(runner.data_dir / "backup-run/token").read_text())
    assert not any(secret in words for secret in (*secrets, run.token))
    assert os.getpriority(os.PRIO_PROCESS, pid) > os.getpriority(os.PRIO_PROCESS, 0)
    assert [run.request("GET", path, at=runner).status for path in ("/backup/guests", "/users")] == [200, 403]
    with fault(runner):
        runs = wait_for_schedule(cluster, "a backup by another node", lambda it: it["last_success_unix_ms"])["runs"]
        assert runs[-1]["error"] == f"{runner} stopped answering during the run" and runs[0]["node"] != runner.id
        assert run.request("GET", "/backup/guests", at=cluster[runs[0]["node"]]).status == 401
    cluster.wait_until_healthy()


def check_that_no_secret_is_shown(cluster, secrets):
    wait_until("the removal of the runs' secrets", lambda: not any((node.data_dir / "backup-run").exists() for node in cluster))
    shown = "".join(cluster[1].get(path) for path in ("/metrics", "/cluster", "/backup/schedule"))
    shown += "".join(file.read_text() for pattern in ("n?.log", "n?/data/audit.log") for file in cluster.dir.glob(pattern))
    assert "schedule@n" in shown and not any(secret in shown for secret in secrets)


def restore_on_the_same_hosts(old, new, repository):
    """Of the old nodes, only the third comes back, and uninvited."""
    flags = f"--from {repository.source} --recovery-secret-file {old.admin.home}"
    with mock.patch.dict(os.environ, repository.variables):
        trial = "quorate init --dir trial --advertise 127.0.0.1 --no-start"
        new.admin.fails(f"{trial} {flags}/chosen", "it needs the recovery secret", code=65)
        assert "later revocations are undone" in new.admin.shell(f"{trial} {flags}/recovery-secret 2>&1")
        new.init(f"{flags}/recovery-secret", new.new_node(old[1].host))
    new.join(node=new.new_node(old[2].host))
    start = len(old[3].log.read())
    old[3].start()
    wait_until("the old node's refusal", lambda: "certificate" in old[3].log.read()[start:].partition("WARN")[2])
    assert sorted(json.loads(new[1].get("/cluster"))["members"]) == ["1", "2"]
    old[3].kill()
    new.join(node=new.new_node(old[3].host))
    wait_until("the advice to finish", lambda: "--finish" in new.admin.run("quorate status").stdout)
    repository.but(user=new.admin).run("restore --finish")


@pytest.mark.needs(tools.ETCDCTL, tools.REDIS)
@pytest.mark.parametrize(("open_target", "fault"), [
    pytest.param(second_quorate, killed_alone, marks=pytest.mark.release),
    pytest.param(minio, faults.cut, marks=pytest.mark.needs(MINIO)),
])
def test_scheduled_backups_survive_faults_and_the_loss_of_every_host(open_target, fault):
    with open_target() as target, Cluster() as old, Cluster(0) as new:
        repository = Repository(old.admin, SITE, password_flag(old.dir), target.variables)
        shop, redis_cli = old.add_user("shop", "etcd:/shop/", "redis", "files:/shop"), f"redis-cli --tls --cacert shop/ca.pem -h {old[1].host.address}"
        shop.shell(f"etcdctl put /shop/orders 1; {redis_cli} set visits 7; head -c 6M /dev/urandom > catalog; quorate fs put catalog /shop/catalog")
        with step("the grant `backup` changes nothing"):
            nightly = with_variables(old.add_user("nightly", "backup"), target.variables)
            for words in (f"schedule set --repository {repository.source}", "schedule run", "schedule remove",
                          "authority keep --recovery-secret-file chosen", "authority omit"):
                nightly.fails(f"quorate backup {words}", "needs the grant `admin`")
            with_variables(old.admin, target.variables).fails(f"quorate backup schedule set --repository {SITE}", "needs a password")
        old.quorate("backup authority keep --recovery-secret-file recovery-secret")
        secrets = (PASSWORD, target.keeper.s3_key[1], (old.admin.home / "recovery-secret").read_text().strip())
        with step("a failed runner is replaced"):
            repository.run("backup schedule set --every 1d --keep-last 2 --limit-rate 1M")
            replace_the_runner(old, fault, secrets)
        with step("a failed run is repeated"):
            with target.outage():
                assert "cannot open the repository" in run_now(old, code=1)["last_error"]
                wait_until("the error in the status", lambda: old[1].status()["backup_schedule"]["last_error"])
            wait_for_schedule(old, "a backup without a further request", lambda it: not it["last_error"])
        with step("the last backups stay"):
            shop.shell("etcdctl put /shop/orders 2")
            assert [run["backup"] for run in run_now(old)["runs"] if run["backup"]][:2] == repository.ids()[::-1]
            assert old[1].metrics()["quorate_backup_last_success_timestamp_seconds"] > 10**9
            assert SITE in old.quorate("backup schedule show")
            check_that_no_secret_is_shown(old, secrets)
        with step("every host is lost"):
            old.quorate("user remove nightly")
            old.kill()
            restore_on_the_same_hosts(old, new, repository)
        with step("the old folders are valid"):
            assert shop.shell(f"etcdctl get /shop/orders --print-value-only; etcdctl put /shop/orders 3; {redis_cli} incr visits").split() == ["2", "OK", "8"]
            shop.shell("quorate fs get /shop/catalog copy; cmp catalog copy")
            assert "nightly" in old.quorate("user list")
            assert schedule_of(new) is None and json.loads(new[1].get("/backup/authority"))["secret_id"]


def test_a_vanished_directory_is_not_created_again_and_a_damaged_one_is_healed_before_it_is_pruned(cluster):
    repository = Repository(cluster.admin, cluster.dir / "scheduled", password_flag(cluster.dir))
    put_random(cluster.admin, "/kept", MIB)
    assert repository.run("backup schedule set --keep-last 1 --wait")["last_error"] is None
    away = repository.path.rename(cluster.dir / "away")
    assert "is it mounted" in run_now(cluster, code=1)["last_error"] and not repository.path.exists()
    piece = repository.but(address=away).largest_piece()
    piece.write_bytes(b"damaged")
    os.utime(piece, (time.time() + 2,) * 2)  # so that it counts as new
    away.rename(repository.path)
    assert any("damaged, so nothing was pruned" in str(it["error"]) for it in run_now(cluster, code=None)["runs"])
    assert run_now(cluster)["last_error"] is None
    cluster.quorate("backup schedule remove")
    assert len(repository.verify()["whole"]) == 1 and cluster.admin.json("backup schedule show") is None


def test_the_clusters_own_s3_is_no_place_for_a_schedule():
    """The command refuses the cluster's own port. The dashboard's request passes, as one for a proxy would, and its first run fails."""
    with Cluster(1) as cluster:
        admin, flags = cluster.admin, f"--repository {SITE} {password_flag(cluster.dir)}"
        admin.s3().create_bucket(Bucket=BUCKET)
        admin.fails(f"quorate backup schedule set {flags}", "own S3")
        s3 = {"endpoint": admin.url("s3"), "access_key": admin.s3_key[0], "secret_key": admin.s3_key[1], "ca_pem": admin.ca.read_text()}
        admin.request("PUT", "/backup/schedule", {"repository": SITE, "every_s": 86_400, "keep": {"last": 1}, "password": PASSWORD, "s3": s3}).ok()
        wait_for_schedule(cluster, "the run's error", lambda it: "own S3" in str(it["last_error"]))


def test_workers_accept_a_runs_token_and_a_new_authority_is_saved_without_a_request():
    with Cluster(1, workers=2) as cluster:
        repository = Repository(cluster.admin, cluster.dir / "backups", password_flag(cluster.dir))
        put_random(cluster.admin, "/file", 9 * MIB)
        cluster.quorate("backup authority keep --recovery-secret-file secret")
        repository.run("backup schedule set --wait")
        cluster.quorate("authority rotate")
        wait_for_schedule(cluster, "a second backup", lambda it: sum(not run["error"] for run in it["runs"]) == 2)
        cluster.quorate(f"init --from {repository.source} --recovery-secret-file secret --dir new --advertise 127.0.0.1 --no-start")
        trusted = cluster.quorate("authority show")
        assert trusted.count("BEGIN") == 2 and (cluster.admin.home / "new/admin/ca.pem").read_text() == trusted
