"""Scheduled backups go to S3 while their node is killed and their target goes away. Then every host is lost, and an application goes on
with its old folder. The restore's transcript is printed.

    scheduled.py --quorate BINARY [second_quorate] [minio] [directory] [rotation] [own_s3]
"""

import argparse
import contextlib
import json
import os
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self

from backup_cluster import MIB, Cluster, Record, Repository, require, wait_until
from s3_targets import BUCKET, Target, minio, second_quorate

# isort: split
import namespaces
from cluster import alive
from secure_cluster import ADMIN, HOST, REDIS, Clients, Proof, SecureCluster

PASSWORD = "the password of the repository"
REPOSITORY = f"--repository s3://{BUCKET}/site --password-file password"
FROM = f"--from s3://{BUCKET}/site --password-file password"
PATIENCE_S = 300


class Hosts(Clients):
    """Nodes from `init` and `join`. Host `i` has the usual ports plus `10 * i`."""

    def __init__(self, binary: str, target: Target) -> None:
        super().__init__(binary)
        self.target = target
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.exports = "".join(f"export {name}={shlex.quote(value)}\n" for name, value in target.variables.items())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for host in list(self.processes):
            self.kill(host)
        shutil.rmtree(self.dir)

    def place(self, host: int, name: str) -> str:
        return f"--dir {name} --advertise {HOST} --port-offset {10 * host} --no-start"

    def bare(self, command: str) -> subprocess.CompletedProcess[str]:
        """Runs a command that has the repository's key, but no user's folder."""
        variables = self.target.variables | {"PATH": f"{self.dir}/bin"}
        return subprocess.run(shlex.split(command), cwd=self.dir, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=PATIENCE_S, check=False)

    def start(self, host: int, name: str) -> None:
        with (self.dir / f"{name}.log").open("ab") as log:
            self.processes[host] = subprocess.Popen([self.binary, "serve", "--config", self.dir / name / "quorate.toml"], stdout=log, stderr=log)

    def kill(self, host: int) -> None:
        process = self.processes.pop(host)
        process.kill()
        process.wait()

    def join(self, host: int, name: str) -> None:
        done = self.bare(f"quorate join {self.quorate('invite').strip()} {self.place(host, name)}")
        assert done.returncode == 0, done.stdout
        self.start(host, name)
        self.wait_for(host)

    def wait_for(self, host: int) -> None:
        def votes() -> bool:
            with contextlib.suppress(OSError):
                is_ready = self.request(Proof(), ADMIN + 10 * host, "GET", "/health")[0] == 200
                return is_ready and self.get(host, "/status").get("node_role") == "voter"
            return False
        wait_until(f"the voter on host {host}", votes, PATIENCE_S, 0.3)

    def get(self, host: int, path: str) -> Any:
        return json.loads(self.request(Proof.of(self.admin), ADMIN + 10 * host, "GET", path)[1] or "{}")

    def wait_for_schedule(self, what: str, is_met: Callable[[Any], object]) -> Any:
        def look() -> Any:
            schedule = self.get(min(self.processes), "/backup/schedule")
            return schedule if schedule and is_met(schedule) else None
        return wait_until(what, look, PATIENCE_S, 0.1)


def set_up(hosts: Hosts) -> Path:
    """Returns the folder of an application that has stored some data."""
    assert hosts.bare(f"quorate init {hosts.place(1, 'n1')}").returncode == 0
    hosts.start(1, "n1")
    hosts.wait_for(1)
    for host in (2, 3):
        hosts.join(host, f"n{host}")
    hosts.quorate("user", "add", "shop", "--grant=etcd:/shop/", "--grant=redis", "--grant=files:/shop")
    hosts.quorate("user", "add", "nightly", "--grant=backup")
    (hosts.dir / "password").write_text(PASSWORD)
    (hosts.dir / "catalog").write_bytes(os.urandom(6 * MIB))
    hosts.shell(hosts.dir / "shop", f"etcdctl put /shop/orders 1; {redis_cli('set visits 7')}; quorate fs put catalog /shop/catalog")
    return hosts.dir / "shop"


def redis_cli(words: str) -> str:
    return f'redis-cli --tls --cacert "$QUORATE_CLUSTER/ca.pem" -h {HOST} -p {REDIS + 10} {words}'


def the_grant_backup_changes_nothing(hosts: Hosts) -> None:
    for words in (f"schedule set {REPOSITORY}", "schedule run", "schedule remove", "authority keep --recovery-secret-file chosen", "authority omit"):
        hosts.refused(hosts.dir / "nightly", f"{hosts.exports}quorate backup {words}", "needs the grant `admin`")
    hosts.refused(hosts.admin, f"{hosts.exports}quorate backup schedule set --repository s3://{BUCKET}/site", "needs a password")


def steps_of(node: int) -> dict[int, str]:
    """The command lines of a node's processes that save a backup."""
    found = {}
    for pid in Path(f"/proc/{node}/task/{node}/children").read_text().split():
        with contextlib.suppress(OSError):
            found[int(pid)] = Path(f"/proc/{pid}/cmdline").read_text()
    return {pid: words for pid, words in found.items() if words.startswith("quorate\0backup\0--limit-rate")}


def a_killed_runner_is_replaced(hosts: Hosts) -> None:
    hosts.shell(hosts.admin, f"{hosts.exports}quorate backup schedule set {REPOSITORY} --every 1d --keep-last 2 --limit-rate 1M")
    runner = hosts.wait_for_schedule("a run", lambda it: it["running_on"])["running_on"]
    [(pid, words)] = wait_until("its process", lambda: steps_of(hosts.processes[runner].pid), PATIENCE_S).items()
    token = Proof((hosts.dir / f"n{runner}/data/backup-run/token").read_text())
    assert not any(secret in words for secret in (PASSWORD, token.token, hosts.target.variables["AWS_SECRET_ACCESS_KEY"])), words
    assert os.getpriority(os.PRIO_PROCESS, pid) > os.getpriority(os.PRIO_PROCESS, 0)
    assert [hosts.request(token, ADMIN + 10 * runner, "GET", path)[0] for path in ("/backup/guests", "/users")] == [200, 403]
    hosts.kill(runner)
    wait_until("the end of its process", lambda: not alive(pid))
    runs = hosts.wait_for_schedule("a backup by another node", lambda it: it["last_success_unix_ms"])["runs"]
    assert runs[-1]["error"] == f"n{runner} stopped answering during the run" and runs[0]["node"] != runner, runs
    assert hosts.request(token, ADMIN + 10 * runs[0]["node"], "GET", "/backup/guests")[0] == 401
    hosts.start(runner, f"n{runner}")
    hosts.wait_for(runner)


def a_failed_run_is_repeated(hosts: Hosts) -> None:
    hosts.target.server.stop_all()
    failed = hosts.run(hosts.admin, "quorate backup schedule run --wait --json")
    assert failed.returncode == 1 and "cannot open the repository" in json.loads(failed.stdout)["last_error"], failed
    wait_until("the error in the status", lambda: hosts.get(1, "/status")["backup_schedule"]["last_error"])
    hosts.target.server.start_all()
    hosts.wait_for_schedule("a backup without a further request", lambda it: not it["last_error"])


def the_last_backups_stay(hosts: Hosts) -> None:
    runs = json.loads(hosts.quorate("backup", "schedule", "run", "--wait", "--json"))["runs"]
    listed = json.loads(hosts.bare(f"quorate backup list {REPOSITORY} --json").stdout)
    assert [it["id"] for it in reversed(listed)] == [run["backup"] for run in runs if run["backup"]][:2], (listed, runs)
    metrics = hosts.request(Proof.of(hosts.admin), ADMIN + 10, "GET", "/metrics")[1].decode()
    assert "\nquorate_backup_last_success_timestamp_seconds 1" in metrics
    wait_until("the removal of the runs' secrets", lambda: not list(hosts.dir.glob("n?/data/backup-run")))
    shown = [metrics, json.dumps([hosts.get(1, "/cluster"), hosts.get(1, "/backup/schedule")])]
    shown += [file.read_text() for pattern in ("n?.log", "n?/data/audit.log") for file in hosts.dir.glob(pattern)]
    secrets = (PASSWORD, hosts.target.variables["AWS_SECRET_ACCESS_KEY"], (hosts.dir / "recovery-secret").read_text().strip())
    assert "schedule@n" in "".join(shown) and not any(secret in text for secret in secrets for text in shown)


def transcribe(command: str, done: subprocess.CompletedProcess[str]) -> str:
    output = done.stdout + (done.stderr or "")
    print(f"$ {command}\n{output}", end="", flush=True)
    assert done.returncode == 0, done
    return output


def restore(hosts: Hosts) -> None:
    """Of the old hosts, only the third comes back, and uninvited."""
    shutil.copytree(hosts.admin, hosts.dir / "old-admin")
    for host in (1, 2, 3):
        hosts.kill(host)
    for name in ("n1", "n2"):
        shutil.rmtree(hosts.dir / name)
    wrong = hosts.bare(f"quorate init {FROM} --recovery-secret-file chosen {hosts.place(1, 'new1')}")
    assert wrong.returncode == 65 and "it needs the recovery secret" in wrong.stdout, wrong
    command = f"quorate init {FROM} --recovery-secret-file recovery-secret {hosts.place(1, 'new1')}"
    assert "later revocations are undone" in transcribe(command, hosts.bare(command))
    hosts.admin = hosts.dir / "new1/admin"
    hosts.start(1, "new1")
    hosts.wait_for(1)
    hosts.join(2, "new2")
    (hosts.dir / "n3.log").unlink()
    hosts.start(3, "n3")
    wait_until("the old node's refusal", lambda: "certificate" in (hosts.dir / "n3.log").read_text().partition("WARN")[2], PATIENCE_S)
    assert sorted(hosts.get(1, "/cluster")["members"]) == ["1", "2"]
    hosts.kill(3)
    hosts.join(3, "new3")
    wait_until("the advice to finish", lambda: "--finish" in hosts.run(hosts.admin, "quorate status").stdout, PATIENCE_S, 1)
    command = f"quorate restore {REPOSITORY} --finish"
    transcribe(command, hosts.run(hosts.admin, hosts.exports + command))


def loss_of_every_host(binary: str, open_target: Callable[[str], contextlib.AbstractContextManager[Target]]) -> None:
    require("etcdctl")
    require("redis-cli")
    with open_target(binary) as target, Hosts(binary, target) as hosts:
        shop = set_up(hosts)
        the_grant_backup_changes_nothing(hosts)
        hosts.quorate("backup", "authority", "keep", "--recovery-secret-file", "recovery-secret")
        a_killed_runner_is_replaced(hosts)
        a_failed_run_is_repeated(hosts)
        hosts.shell(shop, "etcdctl put /shop/orders 2")
        the_last_backups_stay(hosts)
        transcribe("quorate backup schedule show", hosts.run(hosts.admin, "quorate backup schedule show"))
        hosts.quorate("user", "remove", "nightly")
        restore(hosts)
        commands = f"etcdctl get /shop/orders --print-value-only; etcdctl put /shop/orders 3; {redis_cli('incr visits')}"
        assert transcribe(f". shop/env; {commands}", hosts.run(shop, commands)).split() == ["2", "OK", "8"]
        hosts.shell(shop, "quorate fs get /shop/catalog copy; cmp catalog copy")
        assert "nightly" in hosts.shell(hosts.dir / "old-admin", "quorate user list")
        assert hosts.get(1, "/backup/schedule") is None and hosts.get(1, "/backup/authority")["secret_id"]


def directory(binary: str) -> None:
    """A cluster without users. A directory that has vanished is not created again, and a damaged one is healed before it is pruned."""
    with Cluster(binary, 3) as cluster:
        repository = Repository(binary, Path(cluster.data).with_name("scheduled"))
        schedule = [binary, "--cluster", cluster.admin(), "backup", "schedule"]

        def run(*words: str) -> Any:
            return json.loads(subprocess.run([*schedule, *words, "--wait"], capture_output=True, timeout=PATIENCE_S, check=False).stdout)

        cluster.put("/kept", os.urandom(MIB))
        assert run("set", "--keep-last", "1", *repository.options)["last_error"] is None
        away = repository.path.rename(repository.path.with_name("away"))
        assert "is it mounted" in run("run", "--json")["last_error"] and not repository.path.exists()
        piece = max(away.glob("pieces/*/*"), key=lambda it: it.stat().st_size)
        piece.write_bytes(b"damaged")
        os.utime(piece, (time.time() + 2,) * 2)  # so that it counts as new
        away.rename(repository.path)
        assert any("damaged, so nothing was pruned" in str(it["error"]) for it in run("run", "--json")["runs"])
        assert run("run", "--json")["last_error"] is None
        cluster.quorate("backup", "schedule", "remove")
        assert len(repository.run("backup", "verify")["whole"]) == 1 and cluster.quorate("backup", "schedule", "show", "--json") == "null\n"


def own_s3(binary: str) -> None:
    """The command refuses the cluster's own port. The dashboard's request passes, as one for a proxy would, and its first run fails."""
    with second_quorate(binary) as target:
        cluster = target.server
        assert isinstance(cluster, SecureCluster)
        (cluster.dir / "password").write_text(PASSWORD)
        cluster.refused(cluster.admin, f'. "$1/s3.env"; quorate backup schedule set {REPOSITORY}', "own S3")
        assert "own S3" in cluster.shell(cluster.admin, f'. "$1/s3.env"; quorate backup {REPOSITORY} 2>&1')
        fields = {"endpoint": "AWS_ENDPOINT_URL", "access_key": "AWS_ACCESS_KEY_ID", "secret_key": "AWS_SECRET_ACCESS_KEY"}
        s3 = {field: target.variables[name] for field, name in fields.items()} | {"ca_pem": (cluster.admin / "ca.pem").read_text()}
        schedule = {"repository": f"s3://{BUCKET}/site", "every_s": 86_400, "keep": {"last": 1}, "password": PASSWORD, "s3": s3}
        assert cluster.request(Proof.of(cluster.admin), ADMIN, "PUT", "/backup/schedule", schedule)[0] == 200
        wait_until("the run's error", lambda: "own S3" in cluster.quorate("backup", "schedule", "show", "--json"), PATIENCE_S, 1)


def rotation(binary: str) -> None:
    """Workers accept a run's token, and a rotation of the authority is saved without a request."""
    with SecureCluster(binary, "--nodes", "1", "--workers", "2") as cluster:
        (cluster.dir / "password").write_text(PASSWORD)
        (cluster.dir / "file").write_bytes(os.urandom(9 * MIB))
        cluster.shell(cluster.admin, """quorate fs put file /file; quorate backup authority keep --recovery-secret-file secret
            quorate backup schedule set --repository "$PWD/backups" --password-file password --wait; quorate authority rotate""")

        def backups() -> int:
            return sum(not run["error"] for run in json.loads(cluster.quorate("backup", "schedule", "show", "--json"))["runs"])

        wait_until("a second backup", lambda: backups() == 2, PATIENCE_S, 1)
        cluster.shell(cluster.admin, f"""quorate init --from backups --password-file password --recovery-secret-file secret \\
            --dir new --advertise {HOST} --port-offset 50 --no-start""")
        trusted = cluster.quorate("authority", "show")
        assert trusted.count("BEGIN") == 2 and (cluster.dir / "new/admin/ca.pem").read_text() == trusted


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("cases", nargs="*", default=["directory", "rotation", "own_s3", "second_quorate", "minio"])
    args, record = parser.parse_args(), Record()
    namespaces.enter()
    binary = str(Path(args.quorate).resolve())
    for case in (directory, rotation, own_s3):
        if case.__name__ in args.cases:
            record.case(f"scheduled backups: {case.__name__}", case, binary)
    for target in (second_quorate, minio):
        if target.__name__ in args.cases:
            record.case(f"scheduled backups and the loss of every host: {target.__name__}", loss_of_every_host, binary, target)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
