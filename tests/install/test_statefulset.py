"""The script of packaging/kubernetes/quorate.yaml, on three hosts with the pods' names and volumes. tests/etcd has a real API server accept the file."""

import os
import re
import shutil
import socket
import textwrap
from pathlib import Path

import pytest

from tests.harness import ROOT, Cluster, eventually, faults, run, step, tools, wait_until
from tests.manual.private import resolve

pytestmark = pytest.mark.needs(tools.Program("curl", "curl"))

MANIFEST = (ROOT / "packaging/kubernetes/quorate.yaml").read_text()
VOLUME, SECRET = Path("/var/lib/quorate"), Path("/etc/quorate-secret/secret")


def name_of(pod):
    return f"{pod.variables['HOSTNAME']}.quorate.default.svc"


@pytest.fixture(scope="module")
def pods(system):
    (script,) = re.findall(r"^  start\.sh: \|\n((?:    .*\n|\n)+)", MANIFEST, re.MULTILINE)
    VOLUME.mkdir(exist_ok=True)
    SECRET.parent.mkdir()
    SECRET.write_text(os.urandom(32).hex())
    # The script leaves no moment in which to configure frequent digests.
    with Cluster(voters=0, compare_digests=False) as cluster:
        for number in range(3):
            pod = cluster.new_node()
            pod.wrapper = ["unshare", "--mount", "sh", "-ec", f"mkdir -p {pod.dir}; mount --bind {pod.dir} {VOLUME}\n{textwrap.dedent(script)}"]
            pod.variables = {"HOSTNAME": f"quorate-{number}", "NAMESPACE": "default", "CLUSTER_DOMAIN": "cluster.local", "PATH": f"{cluster.dir}/bin:{os.defpath}"}
            cluster.nodes.append(pod)
        resolve({name_of(pod): pod.host.address for pod in cluster})
        for pod in cluster:
            pod.spawn()
        wait_until("the first pod", lambda: is_ready(cluster[1]))
        cluster.admin = cluster.admin.with_folder(shutil.copytree(cluster[1].dir / "node/admin", cluster.dir / "admin"))
        wait_until_all_vote(cluster)
        yield cluster


def is_ready(pod):
    """Like the kubelet, this verifies no certificate."""
    (path,) = re.findall(r"httpGet: \{path: (\S+),", MANIFEST)
    return run("curl", "-ksf", "--max-time", 2, f"https://{pod.address('admin')}{path}", code=None).returncode == 0


def wait_until_all_vote(pods):
    def check():
        assert all(map(is_ready, pods))
        assert [{len(group["voters"]) for group in node.get("groups", [])} for node in pods.admin.json("status")["nodes"]] == [{3}] * 3

    eventually(check)


def kv(pod, arguments):
    return pod.cluster.quorate(f"kv --tls --servers {name_of(pod)}:2379 {arguments}")


def test_three_pods_serve(pods):
    kv(pods[1], "put greeting hello")
    assert all("hello" in kv(pod, "get greeting") for pod in pods)


def test_the_service_lists_every_port_and_each_port_has_every_name(pods):
    service = next(part for part in MANIFEST.split("---") if "name: quorate-clients\n" in part)
    listed, tls = set(re.findall(r"port: (\d+)", service)), pods.admin.tls()
    with pods[2].host.enter():
        assert listed == set(re.findall(r"(?:0\.0\.0\.0|\*|\[::\]):(\d+) ", run("ss", "-Hltn").stdout)) - {"7400"}
    endings = ("", ".default", ".default.svc", ".default.svc.cluster.local")
    for name in (start + ending for start in ("quorate-clients", "quorate-1.quorate") for ending in endings):
        for port in listed:
            tls.wrap_socket(socket.create_connection((pods[2].host.address, int(port)), 30), server_hostname=name).close()


@pytest.mark.parametrize("pod", [1, 2])
def test_doctor_compares_the_clocks(pods, pod):
    """Unlike those of `quorate up`, these admin ports listen on all addresses."""

    def check():
        report = run("nsenter", "--target", pods[pod].pid, "--mount", "--net", pods.binary, "doctor", "--config", VOLUME / "node/quorate.toml", code=None).stdout
        assert report.count("the clock of node") == 2 and "health is unknown" not in report

    eventually(check)


def test_a_pod_that_is_cut_off_is_not_ready(pods):
    with faults.partitioned(pods[3]):
        wait_until("only the majority to be ready", lambda: list(map(is_ready, pods)) == [True, True, False])
    wait_until_all_vote(pods)


def test_a_deleted_pod_comes_back(pods):
    with step("with its volume"):
        pods[2].stop()
        kv(pods[1], "put missed again")
        pods[2].spawn()
        wait_until_all_vote(pods)
        assert "again" in kv(pods[2], "get missed")
    with step("the first pod, without its volume"):
        pods[1].stop()
        shutil.rmtree(pods[1].dir)
        pods[1].spawn()
        wait_until_all_vote(pods)
        assert "again" in kv(pods[1], "get missed")
