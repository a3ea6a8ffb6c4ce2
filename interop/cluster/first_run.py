"""A newcomer's first hour: default ports, commands without flags, common mistakes, and the dashboard.

    first_run.py --quorate target/release/quorate

It runs in namespaces of its own, so the default ports and /etc/quorate belong to the test.
"""

import argparse
import contextlib
import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from browser import Browser
from cluster import Record, alive, wait_until

PACKAGED_CONFIG = Path(__file__).resolve().parents[2] / "packaging/serve.toml"
UP = "up --dir data"
# Whether any table on the page is wider than its card.
CLIPPED = "[...document.querySelectorAll('.members, .members td')].some((e) => e.scrollWidth > e.parentNode.clientWidth + 1)"


class Shell:
    """Runs commands in a new, empty working directory."""

    def __init__(self, binary: str) -> None:
        self.binary = binary
        self.environment = dict(os.environ)
        os.chdir(tempfile.mkdtemp())

    def attempt(self, line: str) -> tuple[int, str]:
        done = subprocess.run([self.binary, *line.split()], env=self.environment, capture_output=True, text=True, timeout=60, check=False)
        return done.returncode, done.stdout + done.stderr

    def expect(self, line: str, text: str = "", code: int = 0) -> str:
        got, output = self.attempt(line)
        assert got == code and text in output, f"quorate {line}: exit code {got}\n{output}"
        return output

    @contextlib.contextmanager
    def running(self, line: str, ready: str = "Ctrl-C stops") -> Iterator[Path]:
        """Runs a command in the background. Yields the file with its output once that contains `ready`."""
        with tempfile.NamedTemporaryFile() as log, subprocess.Popen([self.binary, *line.split()], env=self.environment, stdout=log, stderr=log) as child:
            output = Path(log.name)
            try:
                wait_until(f"{ready!r} in the output of {line}", lambda: ready in output.read_text() or child.poll() is not None)
                assert child.poll() is None, output.read_text()
                yield output
            finally:
                child.send_signal(signal.SIGINT)

    def nodes(self) -> list[Any]:
        """The status of each node, the leader first."""
        return sorted(json.loads(self.expect("status --dir data --json"))["nodes"], key=lambda node: node.get("role") != "leader")


def printed_commands_work_after_ports_moved(shell: Shell) -> None:
    with socket.create_server(("127.0.0.1", 2182)), socket.create_server(("127.0.0.1", 8080)), shell.running(UP) as log:
        text = log.read_text()
        assert "port 2182 is in use" in text and "port 8080 is in use" in text and "127.0.0.1:2379" in text, text
        commands = text.split("another terminal:\n")[1].split("Ctrl-C")[0]
        done = subprocess.run(["sh", "-ec", commands], cwd="/", capture_output=True, text=True, check=False)
        assert done.returncode == 0, done
        assert len(json.loads(shell.expect("status --json"))["nodes"]) == 3


def status_and_doctor_find_the_cluster(shell: Shell) -> None:
    shell.expect("status", "no node answers at 127.0.0.1:8080", 69)
    with shell.running(UP):
        shell.expect("doctor", "node 3 runs as process")
        shell.expect("top --rounds 1", "n3")
        os.kill(next(node["pid"] for node in shell.nodes() if node["id"] == 1), signal.SIGKILL)
        wait_until("a healthy majority", lambda: shell.attempt("status")[0] == 0)
        shell.expect("status", "no answer from 127.0.0.1:8080")


def status_and_doctor_find_an_installed_node(shell: Shell) -> None:
    config = Path("/etc/quorate/serve.toml")
    config.write_text(PACKAGED_CONFIG.read_text().replace("/var/lib/quorate", os.path.abspath("data")).replace(":8080", ":9999"))
    try:
        shell.expect("format --dir data --node 1")
        shell.expect("doctor", "node 1 of 1 members")
        with shell.running(f"serve --config {config}", ""):
            wait_until("status to find the node", lambda: shell.attempt("status")[0] == 0)
            shell.expect("doctor", "node 1 runs as process")
    finally:
        config.unlink()


def admin_ports_take_host_names(shell: Shell) -> None:
    """The certificate is valid for the name, but not for the address behind it."""
    with open("/etc/hosts", "a") as hosts:
        hosts.write("\n127.0.0.9 node1.test\n")
    shell.expect("certs --hosts node1.test")
    shell.expect("format --dir data --node 1")
    config = PACKAGED_CONFIG.read_text().replace("/var/lib/quorate", "data").replace("127.0.0.1:8080", "127.0.0.9:8080")
    Path("serve.toml").write_text(config + '[admin_tls]\ncertificate = "certs/n1.pem"\nkey = "certs/n1.key"\nclient_certificate = "none"\n')
    shell.environment["QUORATE_ADMIN_CA"] = "certs/ca.pem"
    with shell.running("serve --config serve.toml", ""):
        wait_until("the node to serve", lambda: shell.attempt("status --admin node1.test:8080")[0] == 0)
        for line in ("status --servers", "status --via", "backup --to backup --admin"):
            shell.expect(f"{line} node1.test:8080")
        shell.expect("status --admin 127.0.0.9:8080", "not valid for name", 1)
        shell.expect("zk --servers localhost:2181 ls /", "zookeeper")


def zk_authenticates_and_sets_acls(shell: Shell) -> None:
    with shell.running(f"{UP} --nodes 1"):
        shell.expect("zk create --acl auth::cdrwa /private hello", "needs --user", 1)
        shell.expect("zk --user ann:secret create --acl auth::cdrwa /private hello")
        shell.expect("zk get /private", "pass --user", 1)
        shell.expect("zk --user ann:wrong get /private", "not allowed", 1)
        shell.environment["QUORATE_ZK_USER"] = "ann:secret"
        shell.expect("zk lock /private -- true")
        acl = shell.expect("zk get-acl /private", "digest:ann:").strip()
        shell.expect(f"zk set-acl /private {acl} -v 7", "version", 1)
        shell.expect(f"zk set-acl /private {acl},world:anyone:r -v 0", "aversion 1")
        shell.expect("zk --user bob:other get /private", "hello")
        shell.expect("zk --user bob:other set /private bye", "not allowed", 1)


def mistakes_are_named(shell: Shell) -> None:
    for line in ("kv --servers 127.0.0.1,2379 get k", "zk --servers 127.0.0,1:2181 ls", "member add a:1,b:2", "status --via a:1,b:2"):
        shell.expect(line, "comma", 64)
    for right, wrong, cause in (("1:7400", "1,7400", "comma"), ("0.1:2181", "0,1:2181", "comma"), ("data_dir", "datadir", "did you mean `data_dir`")):
        Path("serve.toml").write_text(PACKAGED_CONFIG.read_text().replace("/var/lib/quorate", "data").replace(right, wrong))
        shell.expect("serve --config serve.toml", cause, 78)
    shell.expect("certs --hosts a.test,10.0.0.2")
    shell.expect("certs --hosts a.test,10.0.0.2,c.test", "n3.pem")
    shell.expect("certs --clients app", "app.pem")
    shell.expect("certs --hosts a.test,b.test", "n2.pem is not valid for b.test", 64)


def a_lost_majority_is_logged_and_named(shell: Shell) -> None:
    with shell.running(UP):
        leader, *followers = shell.nodes()
        log = Path(f"data/n{leader['id']}/node.log")
        assert "became leader" in log.read_text()
        for follower in followers:
            assert "following a new leader" in Path(f"data/n{follower['id']}/node.log").read_text()
            os.kill(follower["pid"], signal.SIGKILL)
        wait_until("the leader to step down", lambda: "stepped down as leader" in log.read_text())
        code, output = shell.attempt("kv --timeout 3 put k v")
        assert code != 0 and "no leader (1 of 3 servers answered)" in output, output


def a_rejected_node_says_why(shell: Shell) -> None:
    """A replaced disk and a second node with the same id look alike: a known id with a new data directory."""
    with shell.running(UP):
        node = shell.nodes()[-1]
        directory = f"data/n{node['id']}"
        Path("new.toml").write_text(Path(directory, "serve.toml").read_text().replace(directory, "new"))
        os.kill(node["pid"], signal.SIGKILL)
        wait_until("the node to be down", lambda: "no answer" in shell.attempt("status --dir data")[1])
        for cluster, cause, remark in ((node["cluster"], "If the disk was replaced", "is rejected by"), ("7", "different clusters", "refuse each other")):
            shell.expect(f"format --dir new --node {node['id']} --cluster {cluster}")
            with shell.running("serve --config new.toml", cause):
                assert remark in shell.attempt("status --dir data")[1]
            shutil.rmtree("new")


def the_dashboard_shows_what_matters(shell: Shell) -> None:
    with shell.running(UP), Browser() as browser, browser.page() as page:
        leader, _, victim = shell.nodes()
        page.go(f"http://127.0.0.1:{8079 + leader['id']}/#raft")
        os.kill(victim["pid"], signal.SIGKILL)

        def has_slept_long() -> bool:
            followers = [follower for node in shell.nodes() for group in node.get("groups", []) for follower in group["followers"]]
            return all(follower["heard_ms"] > 6000 for follower in followers)

        wait_until("a healthy majority", lambda: shell.attempt("status --dir data")[0] == 0)
        wait_until("all groups to hibernate", has_slept_long, 60, 0.5)
        page.wait("one red link", "document.querySelectorAll('.link.silent').length === 1 && document.querySelector('.link.asleep')")
        shell.expect("kv put greeting hello")
        page.wait("the busy group", "document.querySelector('#groups-shown [aria-pressed=true]').textContent === 'etcd'")
        for width in (360, 800, 1024, 1200):
            page.call("Emulation.setDeviceMetricsOverride", width=width, height=900, deviceScaleFactor=1, mobile=False)
            assert not page.run(CLIPPED), f"figures are clipped at {width} pixels"
        page.run("location.hash = '#cluster'")
        for part in ("127.0.0.1:2181", "127.0.0.1:2379", leader["version"], " elections.", f"n{victim['id']} does not answer"):
            page.wait(part, f"document.querySelector('#page-cluster').textContent.includes('{part}')")
        assert not page.problems, page.problems


def nodes_started_at_once_keep_their_pids(shell: Shell) -> None:
    """The first node starts without a majority, so its command is still waiting when the others run."""
    def recorded() -> list[int]:
        return [node["pid"] for node in json.loads(Path("data/cluster.json").read_text())["nodes"]]

    with shell.running(UP), ThreadPoolExecutor() as pool:
        before = recorded()
        for pid in before:
            os.kill(pid, signal.SIGKILL)
        wait_until("all nodes to end", lambda: not any(map(alive, before)))
        first = pool.submit(shell.attempt, "node start --dir data --id 1")
        wait_until("the first node's pid", lambda: recorded()[0] != before[0])
        others = pool.map(shell.attempt, [f"node start --dir data --id {i}" for i in (2, 3, 3)])
        assert sorted(code == 0 for code, _ in [first.result(), *others]) == [False, True, True, True]
        assert sorted(recorded()) == sorted(node["pid"] for node in shell.nodes())


def workers_are_summarized_on_every_node(shell: Shell) -> None:
    with shell.running(f"{UP} --workers 2"):
        pass
    with shell.running(f"{UP} --workers 12 --racks 3"), Browser() as browser, browser.page() as page:
        nodes = json.loads(Path("data/cluster.json").read_text())["nodes"]
        assert [node["role"] for node in nodes] == ["voter"] * 3 + ["worker"] * 12
        assert "\nworker " not in shell.expect("status --dir data --strict", "Workers: 12 of 12 serve, in 3 racks")
        os.kill(nodes[7]["pid"], signal.SIGKILL)
        for admin in (nodes[0]["admin"], nodes[3]["admin"]):
            wait_until("the worker to be down", lambda at=admin: "11 of 12 serve" in shell.attempt(f"status --via {at}")[1])
            page.go(f"http://{admin}/")
            page.wait("the dead worker", "document.querySelector('#headline').textContent === 'Worker n8 does not answer.'")
            assert page.run("document.querySelectorAll('#workers tbody tr').length") == 1
        shell.expect("status --dir data --strict", "n8      down   r2", code=1)
        shell.expect("top --dir data --rounds 1", "11 of 12 workers answer")
        assert not page.problems, page.problems


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    binary = os.path.abspath(parser.parse_args().quorate)
    namespaces.enter()
    hosts = Path("/etc/hosts").read_text()
    namespaces.own("/etc")
    Path("/etc/hosts").write_text(hosts)  # in a container it is a mount of its own, which the overlay hides
    shutil.rmtree("/etc/quorate", ignore_errors=True)
    os.mkdir("/etc/quorate")
    record = Record()
    for case in (
        printed_commands_work_after_ports_moved,
        status_and_doctor_find_the_cluster,
        status_and_doctor_find_an_installed_node,
        admin_ports_take_host_names,
        zk_authenticates_and_sets_acls,
        mistakes_are_named,
        a_lost_majority_is_logged_and_named,
        a_rejected_node_says_why,
        the_dashboard_shows_what_matters,
        nodes_started_at_once_keep_their_pids,
        workers_are_summarized_on_every_node,
    ):
        record.case(case.__name__.replace("_", " "), case, Shell(binary))
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
