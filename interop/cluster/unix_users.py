"""Without `[admin_access]`, other Unix users and tasks get no further than the status on the admin port.

    unix_users.py --quorate BINARY
"""

import argparse
import contextlib
import http.client
import json
import os
import socket
import subprocess
import sys
from pathlib import Path

from access_routes import NOTHING, REQUESTS, USER, is_refusal
from user_cluster import exchange

sys.path.append(str(Path(__file__).resolve().parents[1] / "jobs"))
from job_cluster import JobNodes, Record, namespaces

OWNER, STRANGER = 47010, 47099
# Tries each way to connect that Linux has, on each port, and prints what works.
TASK = """
import socket, sys
for name, port in zip(("own", "neighbour", "files"), sys.argv[1:]):
    address = ("127.0.0.1", int(port))
    for way, attempt in (
        ("tcp", lambda: socket.socket().connect(address)),
        ("mapped", lambda: socket.socket(socket.AF_INET6).connect(("::ffff:127.0.0.1", int(port)))),
        ("multipath", lambda: socket.socket(proto=262).connect(address)),
        ("fast-open", lambda: socket.socket().sendto(b"x", socket.MSG_FASTOPEN, address)),
    ):
        try:
            attempt()
            print(name, way)
        except OSError:
            pass
"""


def request_as(uid: int, nodes: JobNodes, method: str, path: str) -> tuple[int, bytes]:
    with contextlib.closing(http.client.HTTPConnection(nodes.admin(1), timeout=90)) as connection:
        os.seteuid(uid)
        try:
            connection.sock = socket.socket()
        finally:
            os.seteuid(0)
        connection.sock.connect((connection.host, connection.port))
        return exchange(connection, "", method, path, b"" if method == "GET" else b"?")


def every_route(nodes: JobNodes) -> None:
    wrong = []
    for uid in (0, OWNER, STRANGER):
        for method, path, need in REQUESTS:
            answer = request_as(uid, nodes, method, path)
            if b"`quorate init` has made has users" in answer[1]:
                continue
            if is_refusal(*answer) == (uid != STRANGER or need in (NOTHING, USER) or "status" in need):
                wrong.append((uid, method, path, answer))
    assert not wrong, wrong
    assert b"admin_trusts_everyone" in request_as(STRANGER, nodes, "GET", "/backup")[1]


def a_task_cannot_reach_an_admin_port(nodes: JobNodes) -> None:
    nodes.client().put("/in", b"line\n")
    Path(nodes.dir, "task.py").write_text(TASK)
    ports = " ".join(it.rsplit(":", 1)[1] for it in (nodes.admin(1), nodes.admin(2), nodes.webhdfs(1)))
    job = nodes.submit("--mapper", f"/usr/bin/python3 -S {nodes.dir}/task.py {ports}", "--reduces", "0", "--input", "/in")
    reached = nodes.parts(nodes.wait(job))[0].decode().splitlines()
    findings = json.loads(nodes.quorate("doctor", "--json", "--config", nodes.config(1), expect=(0, 1)))["findings"]
    assert any(nodes.webhdfs(1) in it["what"] and "without authentication" in it["what"] for it in findings), findings
    has_gap = any("cannot keep tasks from the admin port" in it["what"] for it in findings)
    assert "files tcp" in reached and any(not it.startswith("files") for it in reached) == has_gap, reached


def the_key_restores_the_old_behaviour(nodes: JobNodes) -> None:
    config = Path(nodes.config(1))
    config.write_text("admin_trusts_everyone = true\n" + config.read_text())
    nodes.stop(1)
    nodes.start_all([1])
    assert request_as(STRANGER, nodes, "GET", "/dashboard/znodes/")[0] == 200


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    args = parser.parse_args()
    namespaces.enter()
    record = Record()
    if Path("/proc/self/uid_map").read_text().split()[2] == "1":
        record.skip("other Unix users", "root")
        return int(record.close())
    # The node's user may not be able to enter the binary's directory.
    Path("/run/quorate").touch()
    subprocess.run(["mount", "--bind", args.quorate, "/run/quorate"], check=True)
    with JobNodes("/run/quorate", [1, 0]) as nodes:
        subprocess.run(["chown", "-R", f"{OWNER}:{OWNER}", nodes.dir], check=True)
        nodes.wraps = {i: ["setpriv", f"--reuid={OWNER}", f"--regid={OWNER}", "--clear-groups"] for i in nodes.ids}
        nodes.start_all()
        nodes.wait_healthy()
        for case in (every_route, a_task_cannot_reach_an_admin_port, the_key_restores_the_old_behaviour):
            record.case(case.__name__.replace("_", " "), case, nodes)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
