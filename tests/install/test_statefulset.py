"""The script of packaging/kubernetes/quorate.yaml, on three hosts with the pods' names and volumes. tests/etcd has a real API server accept the file."""

import os
import re
import shutil
import socket
import time
from pathlib import Path

import pytest

from tests.harness import ROOT, Cluster, background, eventually, faults, run, step, tools, wait_until
from tests.manual.private import resolve

from .manifest import MANIFEST, START_SCRIPT

pytestmark = pytest.mark.needs(tools.Program("curl", "curl"))

VOLUME, SECRET = Path("/var/lib/quorate"), Path("/etc/quorate-secret/secret")


def name_of(pod):
    return f"{pod.variables['HOSTNAME']}.quorate.default.svc"


@pytest.fixture(scope="module")
def pods(system):
    VOLUME.mkdir(exist_ok=True)
    SECRET.parent.mkdir()
    SECRET.write_text(os.urandom(32).hex())
    # The script leaves no moment in which to configure frequent digests.
    with Cluster(voters=0, compare_digests=False) as cluster:
        for number in range(3):
            pod = cluster.new_node()
            pod.wrapper = ["unshare", "--mount", "sh", "-ec", f"mkdir -p {pod.dir}; mount --bind {pod.dir} {VOLUME}\n{START_SCRIPT}"]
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


@pytest.mark.slow
def test_the_manuals_steps_replace_a_pod_only_while_all_others_are_well(pods, tmp_path):
    hold, replace = re.findall(r"(?ms)^```sh\n(.*?)^```", (ROOT / "docs/running/kubernetes.md").read_text().partition("## Replace the pods")[2])[:2]
    # This kubectl asks the test to delete a pod, and waits until it is gone.
    (tmp_path / "kubectl").write_text("""#!/bin/sh -e
        case $1 in
        get) printf 'pod/quorate-%s\\n' 0 1 2 ;;
        exec) pid=$(cat $2.pid); shift 3; exec nsenter --target $pid --mount --net "$@" ;;
        delete) touch ${2#pod/}.delete; while [ -e ${2#pod/}.delete ]; do sleep 0.1; done ;;
        apply) ;;
        *) exit 64 ;;
        esac""")
    (tmp_path / "kubectl").chmod(0o755)

    def shell(script):
        return run("sh", "-ec", script, cwd=tmp_path, env={"PATH": f"{tmp_path}:{pods.dir}/bin:{os.defpath}"}).stdout

    def note_first_pod():
        (tmp_path / "quorate-0.pid").write_text(str(pods[1].pid))

    note_first_pod()
    assert "is held" in shell(hold)
    pods[2].stop()
    down, steps = pods[2], background(shell, replace)
    for pod in (pods[3], pods[2], pods[1]):
        time.sleep(6)
        assert not list(tmp_path.glob("*.delete")), f"a pod is deleted while {down} is down"
        down.spawn()
        request = tmp_path / f"{pod.variables['HOSTNAME']}.delete"
        wait_until(f"the deletion of {pod}", request.exists)
        pod.stop()
        request.unlink()
        down = pod
    down.spawn()
    note_first_pod()
    steps.result()
    wait_until_all_vote(pods)
    assert "the upgrade is finished" in shell(hold.replace("--hold", "--finish"))


def test_a_deleted_pod_comes_back(pods):
    with step("with its volume"):
        pods[2].stop()
        kv(pods[1], "put missed again")
        pods[2].spawn()
        wait_until_all_vote(pods)
        assert "again" in kv(pods[2], "get missed")
    with step("the first pod, without its volume"):
        # A pod votes before its Redis replica has rejoined the chain. Until then the first pod may have the only
        # replica, and the cluster refuses to replace it.
        pods.wait_until_healthy()
        pods[1].stop()
        shutil.rmtree(pods[1].dir)
        pods[1].spawn()
        wait_until_all_vote(pods)
        assert "again" in kv(pods[1], "get missed")
