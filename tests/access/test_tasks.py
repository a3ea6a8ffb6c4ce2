"""A job runs as its submitter, finds none of its node's secrets, and ends with its grant."""

from pathlib import Path

import pytest

from tests.harness import Cluster, eventually, run, tools, wait_until

from .authority import OPENSSL, SIGNS, issue
from .probes import CURL

PGREP = tools.Program("pgrep", "procps")


def add_submitter(cluster, name):
    user = cluster.add_user(name, "jobs", f"files:/{name}")
    user.shell(f"echo word word >words; quorate fs put words /{name}/in")
    return user


def job_command(user, script, output=""):
    (user.home / "task.sh").write_text(script)
    return f"quorate mr run --mapper 'sh task.sh' --file task.sh --reduces 0 --no-backups --input /{user.name}/in --output /{output or user.name}/out"


def job(user, number):
    return user.request("GET", f"/jobs/{number}").ok().json()


def sleepers(seconds):
    return run("pgrep", "-fx", f"sleep {seconds}", code=None).stdout.split()


def start_sleepers(user, seconds):
    """One is in the task's process group, and one is a daemon. Returns the job."""
    number = int(user.shell(job_command(user, f"setsid sleep {seconds} & sleep {seconds}") + " --detach"))
    wait_until("the task's programs", lambda: len(sleepers(seconds)) == 2)
    return number


@pytest.mark.needs(CURL, OPENSSL)
def test_a_job_runs_as_its_submitter_and_finds_no_secret():
    """There is one node, because only the node from `init` hides the file of an own CA's key."""
    with Cluster(0, prepare=lambda node: node.configure({"jobs.readable": [str(node.cluster.dir)]})) as cluster:
        ca, key = issue(cluster.dir / "own", SIGNS)
        node = cluster.init(f"--voters 1 --ca {ca} --ca-key {key}")
        cluster.wait_until_healthy()
        ann, bob = add_submitter(cluster, "ann"), add_submitter(cluster, "bob")
        ann.quorate("fs chmod 777 /ann")
        bob.fails("quorate fs cat /ann/in", "Permission denied")
        bob.fails(job_command(bob, "cat", output="ann"), "Permission denied")
        number = int(ann.quorate("mr run wordcount --input /ann/in --output /ann/out --detach"))
        assert eventually(lambda: ann.quorate("fs cat '/ann/out/part-*'")) == "word\t2\n"
        assert [(it["user"], bool(it["output"])) for it in (job(ann, number), job(bob, number))] == [("ann", True), ("ann", False)]
        assert bob.request("POST", f"/jobs/{number}/kill").status == bob.request("GET", f"/jobs/{number}/logs/{number}-map-0.0").status == 403

        secrets = [key, node.dir / "admin/token", node.dir / "local/token", *node.dir.glob("tls/*.key")]
        wait_until("the host's folder", lambda: all(it.exists() for it in secrets))
        task = f"""head -qn1 {ca} {" ".join(map(str, secrets))}
            curl -sk -o /dev/null -w '%{{http_code}}\\n' {bob.url("admin")}/backup/records
            {cluster.binary} user list >&2; echo $?"""
        bob.shell(f"HADOOP_USER_NAME=admin {job_command(bob, task)}")
        assert bob.quorate("fs cat '/bob/out/part-*'").split() == ["-----BEGIN", "CERTIFICATE-----", "401", "64"]
        assert job(bob, number + 1)["user"] == "bob"


@pytest.mark.needs(PGREP)
def test_a_job_ends_with_its_grant_but_outlasts_a_rotation(shared, admin):
    lasting = start_sleepers(add_submitter(shared, "stayer"), 601)
    admin.quorate("user rotate stayer --to new")
    for name, change in (("leaver", "remove leaver"), ("loser", "revoke loser jobs")):
        number = start_sleepers(add_submitter(shared, name), 602)
        admin.quorate(f"user {change}")
        wait_until("the end of the job and its programs", lambda it=number: not sleepers(602) and job(admin, it)["state"] == "killed")
    assert (job(admin, lasting)["state"], len(sleepers(601))) == ("running", 2)
    admin.quorate(f"mr kill {lasting}")


@pytest.mark.needs(PGREP)
def test_a_restart_leaves_no_program_behind(shared, admin):
    start_sleepers(add_submitter(shared, "bob"), 610)
    first = sleepers(610)
    admin.quorate("restart --allow-downtime")
    wait_until("their end", lambda: not any(Path("/proc", pid).exists() for pid in first))
    wait_until("the next attempt", lambda: len(sleepers(610)) == 2)
    eventually(lambda: admin.quorate("user remove bob"))
    wait_until("the end of that attempt", lambda: not sleepers(610))
