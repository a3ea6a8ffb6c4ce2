"""What a user has started ends with the user's grant, and a task finds none of its node's secrets.

    access_revoked.py --quorate BINARY

`access.py` tests that open connections end.
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import boto3
import namespaces
from access import ask, receive, tls
from botocore.config import Config
from cluster import Record, wait_until
from user_cluster import ADMIN, HOST, REDIS, S3, WORKER, Proof, UserCluster

CA, CA_KEY = "/run/own.pem", "/run/own.key"


def run_command(user: str, script: Path, output: str) -> str:
    return f"quorate mr run --mapper 'sh {script.name}' --file {script} --reduces 0 --no-backups --input /{user}/in --output /{user}/{output}"


def add_submitter(cluster: UserCluster, name: str) -> Path:
    folder = cluster.add(name, "jobs", f"files:/{name}")
    cluster.shell(folder, f"echo line >line; quorate fs put line /{name}/in")
    return folder


def sleepers(seconds: int) -> int:
    return int(subprocess.run(["pgrep", "-cfx", f"sleep {seconds}"], capture_output=True, check=False).stdout)


def jobs_end_with_their_grant(cluster: UserCluster) -> None:
    """Each job sleeps for its own number of seconds, in its process group and as a daemon."""
    changes = {"leaver": "remove leaver", "loser": "revoke loser jobs", "stayer": "rotate stayer --to new"}
    jobs = {}
    for seconds, (name, change) in enumerate(changes.items(), 601):
        script = cluster.dir / f"{name}.sh"
        script.write_text(f"setsid sleep {seconds} & sleep {seconds}")
        jobs[name] = int(cluster.shell(add_submitter(cluster, name), run_command(name, script, "out") + " --detach"))
        wait_until(f"the programs of {name}", lambda it=seconds: sleepers(it) == 2, 120, 0.1)
        cluster.quorate("user", *change.split())
        if name != "stayer":
            wait_until(f"the end of the programs of {name}", lambda it=seconds: sleepers(it) == 0, 120, 0.1)

    def state(name: str) -> str:
        return str(json.loads(cluster.request(Proof.of(cluster.admin), ADMIN, "GET", f"/jobs/{jobs[name]}")[1])["state"])

    wait_until("two killed jobs", lambda: state("leaver") == state("loser") == "killed", 120, 0.1)
    assert (state("stayer"), sleepers(603)) == ("running", 2)
    cluster.quorate("mr", "kill", str(jobs["stayer"]))


def a_restart_leaves_no_program_behind(cluster: UserCluster) -> None:
    script = cluster.dir / "again.sh"
    script.write_text("setsid sleep 610 & sleep 610")
    cluster.shell(add_submitter(cluster, "bob"), run_command("bob", script, "out") + " --detach")
    wait_until("the programs", lambda: sleepers(610) == 2, 120, 0.1)
    first = subprocess.check_output(["pgrep", "-fx", "sleep 610"], text=True).split()
    for node, port in ((2, ADMIN + WORKER), (1, ADMIN)):
        assert cluster.request(Proof.of(cluster.admin), port, "POST", f"/restart/{node}")[0] == 200
    wait_until("their end", lambda: not any(Path("/proc", pid).exists() for pid in first), 60, 0.1)
    wait_until("the next attempt", lambda: sleepers(610) == 2, 120, 0.1)
    wait_until("the removal", lambda: cluster.run(cluster.admin, "quorate user remove bob").returncode == 0, 60, 0.1)
    wait_until("the end of that attempt", lambda: sleepers(610) == 0, 120, 0.1)


def a_task_finds_no_secret(cluster: UserCluster) -> None:
    script = cluster.dir / "search.sh"
    script.write_text(f"head -qn1 {CA} {CA_KEY}; true")
    folder = add_submitter(cluster, "ann")
    # The key's file is hidden on the node that `init` has made, so the worker must not get the task.
    cluster.processes[1].terminate()
    cluster.processes.pop().wait()
    cluster.shell(folder, run_command("ann", script, "out"))
    assert cluster.shell(folder, "quorate fs cat '/ann/out/part-*'").strip() == "-----BEGIN CERTIFICATE-----"


def no_command_line_shows_a_token(cluster: UserCluster) -> None:
    """The worker has joined with a token as its argument, and tasks can read `/proc`."""
    assert b"qrt1_" not in Path(f"/proc/{cluster.processes[1].pid}/cmdline").read_bytes()


def invitations_end_with_their_inviter(cluster: UserCluster) -> None:
    tokens = {name: cluster.shell(cluster.add(name, "members"), "quorate invite --role worker").strip() for name in ("host", "former", "gone")}
    cluster.quorate("user", "revoke", "former", "members")
    cluster.quorate("user", "remove", "gone")
    cluster.quorate("user", "add", "gone", "--grant=members", "--to=again")
    join = f"--no-start --wait 5s --advertise {HOST} --port-offset 20"
    for name in ("former", "gone"):
        cluster.refused(cluster.admin, f"quorate join {tokens[name]} --dir node-{name} {join}", "has lost the grant `members`")
    cluster.shell(cluster.admin, f"quorate join {tokens['host']} --dir node-host {join}")


def blocked_commands_and_tracking_end(cluster: UserCluster) -> None:
    proof = Proof.of(cluster.add("cache", "redis"))
    blocked, tracking, writer = (tls(cluster, proof, REDIS) for _ in range(3))
    for connection, token in ((blocked, proof.token), (tracking, proof.token), (writer, Proof.of(cluster.admin).token)):
        wait_until("a login", lambda it=connection, token=token: ask(it, f"AUTH {token}\r\n".encode()) == b"+OK\r\n")
    assert ask(tracking, b"HELLO 3\r\n").startswith(b"%") and ask(tracking, b"CLIENT TRACKING ON BCAST\r\n") == b"+OK\r\n"
    blocked.sendall(b"BLPOP queue 0\r\n")
    wait_until("a blocked client", lambda: b"blocked_clients:1" in ask(writer, b"INFO clients\r\n"), 60)
    cluster.quorate("user", "revoke", "cache", "redis")
    for connection in (blocked, tracking):
        wait_until("the end of a connection", lambda it=connection: not receive(it), 60, 0)
    assert [ask(writer, command) for command in (b"RPUSH queue a\r\n", b"LLEN queue\r\n")] == [b":1\r\n"] * 2


def presigned_urls_and_transfers_end(cluster: UserCluster) -> None:
    """A further grant interrupts nothing."""
    folder = cluster.add("sam", "s3:photos")
    key, secret = cluster.shell(folder, '. "$1/s3.env"; echo $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY').split()
    s3 = boto3.client(
        "s3", "us-east-1", endpoint_url=f"https://{HOST}:{S3}", verify=str(folder / "ca.pem"), aws_access_key_id=key, aws_secret_access_key=secret,
        config=Config(signature_version="s3v4", proxies={}))
    s3.create_bucket(Bucket="photos")

    def target(operation: str, name: str) -> str:
        return str(s3.generate_presigned_url(operation, {"Bucket": "photos", "Key": name})).removeprefix(f"https://{HOST}:{S3}")

    for name, change in (("kept", "grant sam s3:films"), ("cut", "revoke sam s3:photos")):
        with tls(cluster, Proof(), S3) as upload:
            head = f"PUT {target('put_object', name)} HTTP/1.1\r\nHost: {HOST}:{S3}\r\nContent-Length: 1\r\nExpect: 100-continue\r\n\r\n"
            assert b" 100 " in ask(upload, head.encode())
            cluster.quorate("user", *change.split())
            assert (b" 200 " in ask(upload, b"x")) == (name == "kept"), name
    assert cluster.request(Proof(), S3, "GET", target("get_object", "kept"))[0] == 403
    listing = cluster.quorate("fs", "ls", "/photos")
    assert "kept" in listing and "cut" not in listing, listing


def dashboard_sessions_end(cluster: UserCluster) -> None:
    token = Proof.of(cluster.add("viewer", "status", "backup")).token
    connection = cluster.connect(Proof(), ADMIN)
    connection.request("POST", "/dashboard/session", headers={"Authorization": f"Bearer {token}"})
    reply = connection.getresponse()
    cookie, _ = reply.headers["Set-Cookie"].split(";")[0], reply.read()

    def status(path: str) -> int:
        connection.request("GET", path, headers={"Cookie": cookie})
        with connection.getresponse() as reply:
            reply.read()
            return reply.status

    assert [status("/metrics"), status("/backup/records")] == [200, 401]
    cluster.quorate("user", "revoke", "viewer", "status")
    assert status("/metrics") == 403


def powerful_grants_say_so(cluster: UserCluster) -> None:
    for command, note in [
        ("add keeper --grant backup", "every user's S3 secret"), ("grant keeper members", "as carefully as `admin`"), ("grant keeper s3", "every directory"),
        ("grant keeper s3:photos etcd guests", "all guests"), ("revoke keeper backup", "`quorate user rotate`"), ("remove keeper", "keep running"),
    ]:
        done = cluster.run(cluster.admin, f"quorate user {command}")
        assert done.returncode == 0 and note in done.stderr, (command, done.stderr)
    assert cluster.run(cluster.admin, "quorate user add plain --grant etcd --grant s3:photos").stderr == ""


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    args = parser.parse_args()
    namespaces.enter()
    create = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=Own -days 900 -addext keyUsage=critical,keyCertSign,cRLSign"
    subprocess.run([*create.split(), "-keyout", CA_KEY, "-out", CA], check=True, capture_output=True)
    record = Record()
    with UserCluster(args.quorate, "--ca", CA, "--ca-key", CA_KEY) as cluster:
        for case in (
            jobs_end_with_their_grant, invitations_end_with_their_inviter, blocked_commands_and_tracking_end, presigned_urls_and_transfers_end,
            dashboard_sessions_end, powerful_grants_say_so, no_command_line_shows_a_token, a_restart_leaves_no_program_behind, a_task_finds_no_secret,
        ):
            record.case(case.__name__.replace("_", " "), case, cluster)
        if record.failed:
            print(*(log.read_text()[-3000:] for log in sorted(cluster.dir.glob("*.log"))), sep="\n")
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
