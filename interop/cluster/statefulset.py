"""`packaging/kubernetes/quorate.yaml` without Kubernetes: what its pods run, on three hosts that have the pods' names and networks of their own.

    statefulset.py --quorate target/release/quorate

Asserts that the three find each other and serve, and that a deleted pod comes back, with or without its volume. `interop/etcd/kubernetes.sh` has a real API server accept
the file. Needs no root where users may make namespaces.
"""

import argparse
import json
import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
import textwrap
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, wait_until

MANIFEST = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "packaging", "kubernetes", "quorate.yaml")
READINESS, = re.findall(r"httpGet: \{path: (\S+),", Path(MANIFEST).read_text())
HOME, SECRET = "/var/lib/quorate", "/etc/quorate-secret/secret"


class Pods(namespaces.Network):
    """quorate-0, quorate-1 and quorate-2, each with a volume of its own."""

    def __init__(self, script: str) -> None:
        super().__init__([1, 2, 3])
        self.script, self.running = script, {}
        names = "".join(f"{self.address(i)} quorate-{i - 1}.quorate.default.svc\n" for i in self.hosts)
        Path("/run/names").write_text("127.0.0.1 localhost\n" + names)
        subprocess.run(["mount", "--bind", "/run/names", "/etc/hosts"], check=True)

    def start(self, i: int) -> None:
        volume = f"/run/volumes/{i}"
        os.makedirs(volume, exist_ok=True)
        mounts = f"mkdir -p {HOME}; mount --bind {volume} {HOME}; exec sh {self.script}"
        with self.at(i), open(f"/run/log-{i}", "ab") as log:
            command = ["unshare", "--mount", "sh", "-ec", mounts]
            variables = {"HOSTNAME": f"quorate-{i - 1}", "NAMESPACE": "default", "CLUSTER_DOMAIN": "cluster.local"}
            self.running[i] = subprocess.Popen(command, env={**os.environ, **variables}, stdout=log, stderr=log)

    def stop(self, i: int) -> None:
        """As Kubernetes does."""
        process = self.running.pop(i)
        process.terminate()
        assert process.wait(30) == 0, f"pod {i} ended with {process.returncode}"

    def is_ready(self, i: int) -> bool:
        probe = ["curl", "-ksf", "--max-time", "2", f"https://{self.address(i)}:8080{READINESS}"]
        return subprocess.run(probe, check=False, capture_output=True).returncode == 0

    def are_ready(self) -> None:
        for i in self.hosts:
            wait_until(f"pod {i}", lambda i=i: self.is_ready(i), 120, 0.2)
        if not os.path.exists("/run/admin"):
            shutil.copytree("/run/volumes/1/node/admin", "/run/admin")
        wait_until("three voters", self.all_vote, 120, 0.5)

    def all_vote(self) -> bool:
        done = subprocess.run(["quorate", "status", "--json", "--cluster", "/run/admin"], check=False, capture_output=True, text=True, timeout=30)
        nodes = json.loads(done.stdout or "{}").get("nodes", [])
        return done.returncode == 0 and len(nodes) == 3 and all(node.get("groups") and all(len(it["voters"]) == 3 for it in node["groups"]) for node in nodes)

    def kv(self, i: int, *words: str) -> str:
        command = ["quorate", "kv", "--cluster", "/run/admin", "--tls", "--servers", f"quorate-{i - 1}.quorate.default.svc:2379", *words]
        done = subprocess.run(command, check=False, capture_output=True, text=True, timeout=30)
        assert done.returncode == 0, done.stderr
        return done.stdout


def starting_script(manifest: str) -> str:
    found = re.search(r"^  start\.sh: \|\n((?:    .*\n|\n)+)", manifest, re.MULTILINE)
    assert found, "the manifest has no start.sh"
    return textwrap.dedent(found[1])


def all_serve(pods: Pods) -> None:
    for i in pods.hosts:
        pods.start(i)
    pods.are_ready()
    pods.kv(1, "put", "greeting", "hello")
    for i in pods.hosts:
        assert "hello" in pods.kv(i, "get", "greeting"), i


def every_port_has_every_name(pods: Pods) -> None:
    """The service lists each port that a pod offers to clients, and certificates have the names that Kubernetes resolves."""
    service = next(part for part in Path(MANIFEST).read_text().split("---") if "name: quorate-clients\n" in part)
    listed = set(re.findall(r"port: (\d+)", service))
    with pods.at(2):
        listening = subprocess.check_output(["ss", "-Hltn"], text=True)
    offered = set(re.findall(r"(?:0\.0\.0\.0|\*|\[::\]):(\d+) ", listening)) - {"7400"}
    assert listed == offered, (listed, offered)
    context = ssl.create_default_context(cafile="/run/admin/ca.pem")
    context.load_cert_chain("/run/admin/keystore.pem")
    endings = ("", ".default", ".default.svc", ".default.svc.cluster.local")
    for name in (start + ending for start in ("quorate-clients", "quorate-1.quorate") for ending in endings):
        for port in listed:
            context.wrap_socket(socket.create_connection((pods.address(2), int(port)), 30), server_hostname=name).close()


def doctor_reaches_the_nodes(pods: Pods) -> None:
    """Unlike those of `quorate up`, these admin ports listen on all addresses."""
    for i in (1, 2):
        inside = ["nsenter", "--target", str(pods.running[i].pid), "--mount", "--net"]
        command = [*inside, "quorate", "doctor", "--config", f"{HOME}/node/quorate.toml"]

        def is_complete(command: list[str] = command) -> bool:
            report = subprocess.run(command, check=False, capture_output=True, text=True, timeout=60).stdout
            return report.count("the clock of node") == 2 and "health is unknown" not in report
        wait_until(f"the other clocks in the report of pod {i}", is_complete, 60, 1)


def one_is_cut_off(pods: Pods) -> None:
    for other in (1, 2):
        pods.part(other, 3)
    wait_until("only the majority being ready", lambda: [pods.is_ready(i) for i in pods.hosts] == [True, True, False], 60, 0.2)
    for other in (1, 2):
        pods.join(other, 3)
    pods.are_ready()


def one_comes_back(pods: Pods) -> None:
    pods.stop(2)
    pods.kv(1, "put", "greeting", "again")
    pods.start(2)
    pods.are_ready()
    assert "again" in pods.kv(2, "get", "greeting")


def the_first_loses_its_volume(pods: Pods) -> None:
    pods.stop(1)
    shutil.rmtree("/run/volumes/1")
    pods.start(1)
    pods.are_ready()
    assert "again" in pods.kv(1, "get", "greeting")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    args = parser.parse_args()
    os.makedirs("/run/bin")
    shutil.copy(args.quorate, "/run/bin/quorate")
    os.environ["PATH"] = "/run/bin:{}".format(os.environ["PATH"])
    namespaces.own("/var/lib")
    namespaces.own("/etc")
    os.makedirs(os.path.dirname(SECRET))
    Path(SECRET).write_text(os.urandom(32).hex())
    with open(MANIFEST) as manifest, open("/run/start.sh", "w") as script:
        script.write(starting_script(manifest.read()))
    pods, record = Pods("/run/start.sh"), Record()
    record.case("three pods serve", all_serve, pods)
    record.case("every port has every name", every_port_has_every_name, pods)
    record.case("doctor compares the clocks", doctor_reaches_the_nodes, pods)
    record.case("a pod that is cut off is not ready", one_is_cut_off, pods)
    record.case("a pod that was deleted comes back with its data", one_comes_back, pods)
    record.case("the first pod joins again after it has lost its volume", the_first_loses_its_volume, pods)
    return record.close()


if __name__ == "__main__":
    namespaces.enter()
    sys.exit(main())
