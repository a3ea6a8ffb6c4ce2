"""Kubernetes' own tests of its store, and a real API server with its controllers while the store's leader fails."""

import os
import re
import sys
from pathlib import Path

import pytest

from tests.etcd.go_tests import check_outcomes, go_test
from tests.harness import QUORATE, ROOT, LocalCluster, faults, network, processes, run, step, tools, wait_until
from tests.zookeeper.outside import leader_hooks

from . import SCRIPTS, api_server

# The two newest releases that the installed Go can build.
VERSIONS = os.environ.get("KUBERNETES_VERSIONS", "1.37.3 1.36.8").split()
# Each package, and the pattern of its tests.
STORAGE = {f"k8s.io/apiserver/pkg/storage/{name}": "." for name in ("etcd3", "cacher", "storagebackend/factory")}
INTEGRATION = {
    "./test/integration/etcd": "^Test(CrossGroupStorage|Overlapping.*)$",
    "./test/integration/client": "^Test(AtomicPut|Patch|SingleWatch|DynamicClientWatch)$",
    "./test/integration/apiserver": "^Test(ListResourceVersion0|APIListChunking.*|PatchConflicts|MaxResourceSize)$",
}
pytestmark = pytest.mark.long


def each_version(script, packages=(), base=("go",)):
    """`built` is the folder with the sources and bin/."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "quorate")
    builds = {version: tools.Script(f"tests/etcd/kubernetes/{script} {version} {' '.join(packages)}", base) for version in VERSIONS}
    return pytest.mark.parametrize("built", [pytest.param(cache / f"kubernetes-{it}", id=it, marks=pytest.mark.needs(builds[it])) for it in VERSIONS])


def pass_packages(built, packages, **variables):
    for package, pattern in packages.items():
        name, sources = Path(package).name, built / package.removeprefix("k8s.io/")
        # Without a PATH, the tests cannot fall back to an installed etcd.
        check_outcomes(go_test(built / f"bin/{name}.test", pattern, 40, built / f"{name}.txt", cwd=sources,
                               env=os.environ | {"PATH": "", "QUORATE": str(QUORATE)} | variables))


@each_version("build.sh", STORAGE)
def test_the_tests_of_the_storage_layer_and_the_watch_cache_pass(built):
    """Each starts a node of its own, through quorate.go."""
    pass_packages(built, STORAGE)


@each_version("build.sh", INTEGRATION)
def test_a_selection_of_the_integration_tests_passes(built):
    """They cannot log in, so the cluster is that of `quorate up`."""
    # The API server takes its advertised address from the default route. This one leads nowhere.
    network.ip("address replace 192.0.2.1/24 dev lo", "route replace default via 192.0.2.1 dev lo")
    with LocalCluster() as cluster:
        pass_packages(built, INTEGRATION, KUBE_INTEGRATION_ETCD_URL=cluster.admin.url("etcd"))


@each_version("programs.sh", base=("go", "micromamba"))
@pytest.mark.needs(SCRIPTS, tools.Program("openssl", "openssl"))
def test_an_api_server_works_and_outlasts_the_leader(cluster, tmp_path, scaled, built):
    user, programs, manifest = cluster.add_user("kubernetes", "etcd"), built / "bin", ROOT / "packaging/kubernetes/quorate.yaml"
    flags = f"--etcd-cafile={user.ca} --etcd-certfile={user.certificate[0]} --etcd-keyfile={user.certificate[1]}"

    def kubectl(*arguments):
        return run(programs / "kubectl", "--kubeconfig", tmp_path / "kubeconfig", *arguments).stdout

    with api_server(programs, tmp_path, [user.url("etcd", node) for node in cluster], MANAGER="yes", FLAGS=flags):
        with step("the features that rest on the store"):
            run(SCRIPTS.path / "features.sh", tmp_path, max(600, scaled(3000)), env=os.environ | {"BIN": str(programs)}, timeout=3600)
        with step("the controllers create the pods of our manifest"):
            kubectl("apply", "--validate=strict", "-f", manifest)
            wait_until("three pods", lambda: len(kubectl("get", "pods", "-l", "app=quorate", "-o", "name").split()) == 3)
            kubectl("delete", "-f", manifest)
        with step("the manual's kubeadm configuration is valid"):
            (tmp_path / "kubeadm.yaml").write_text("".join(re.findall(r"(?ms)^```yaml\n(.*?)^```", (ROOT / "docs/recipes/kubernetes.md").read_text())))
            run(programs / "kubeadm", "config", "validate", "--config", tmp_path / "kubeadm.yaml")
        for fault in faults.in_turn(scaled(6)):
            # gRPC keeps sending to a silent server, and the controllers exit if they cannot renew their lease within 10 s.
            seconds = 10 if fault is faults.killed else 3
            with step(f"no object or event is lost while the leader is {fault.__name__}"), leader_hooks(cluster, fault, group="kv") as hooks:
                print(run(sys.executable, SCRIPTS.path / "kill.py", tmp_path, f"{hooks['LEADER_KILL']}; sleep {seconds}; {hooks['LEADER_START']}").stdout)
        for name in ("apiserver", "manager"):
            assert processes.is_alive(int((tmp_path / f"{name}.pid").read_text())), f"the {name} has exited"
