"""The API server runs with the flags that kubeadm derives from the page. There is no kubelet, so the test starts it."""

import base64
import json
import re
import shlex
import signal
from pathlib import Path

import pytest

from tests.harness import b64, faults, tools

CONFIG = "/etc/kubernetes/kubeadm.yaml"
ADDRESS = "10.0.0.11"
# Without this, kubeadm would look for a default route and a container runtime.
THIS_HOST = f"""---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{advertiseAddress: {ADDRESS}}}
nodeRegistration: {{name: control, criSocket: "unix:///run/no-runtime.sock"}}
"""
KUBECTL = "kubectl --kubeconfig /etc/kubernetes/super-admin.conf"


def prepare_api_server(recipe):
    """Returns the command of the static pod."""
    recipe.write_file(CONFIG)
    with open(CONFIG, "a") as config:
        config.write(THIS_HOST)
    recipe.run(f"ip address add {ADDRESS}/32 dev lo")
    for phase in ("certs all", "kubeconfig super-admin", "control-plane apiserver"):
        recipe.run(f"kubeadm init phase {phase} --config {CONFIG}")
    flags = re.findall(r"^ +- (--.*)$", Path("/etc/kubernetes/manifests/kube-apiserver.yaml").read_text(), re.MULTILINE)
    return shlex.join(["kube-apiserver", *flags])


def read_stored(recipe, name, revision=0):
    """Asks Quorate itself for a ConfigMap, and returns the gateway's reply."""
    with recipe.cluster.admin.etcd() as etcd:
        return etcd.request("POST", "/v3/kv/range", {"key": b64(f"/prod/configmaps/shop/{name}"), "revision": revision}).body


def check_second_cluster_is_apart(recipe):
    second = recipe.create_user("prod2", recipe.block("user").replace("prod", "prod2"))
    second.quorate("kv put /prod2/own x")
    for verb in ("get", "del"):
        second.fails(f"quorate kv {verb} /prod/configmaps/shop/before", "permission denied")


@pytest.mark.long
@pytest.mark.needs(tools.REAL_ROOT, tools.Script("tests/recipes/setup kubernetes", base=("micromamba",)))
def test_the_api_server_stores_and_watches_without_the_leader(recipe):
    recipe.add_user("prod", "/etc/kubernetes/quorate")
    with recipe.serving(prepare_api_server(recipe), ready=f"{KUBECTL} get --raw /readyz", stop=signal.SIGKILL):
        recipe.run(f"{KUBECTL} create namespace shop")
        first = json.loads(recipe.run(f"{KUBECTL} -n shop create configmap before --from-literal=text=hello-before -o json"))
        revision = int(first["metadata"]["resourceVersion"])
        check_second_cluster_is_apart(recipe)
        recipe.cluster.quorate("config set etcd.history_ms 20s")
        recipe.lose_leader(faults.killed)
        recipe.run(f"{KUBECTL} -n shop create configmap after --from-literal=text=hello-after")

        # Version 0 is served from the API server's cache, which only its watch on Quorate fills.
        def cached():
            listing = json.loads(recipe.run(f"{KUBECTL} get --raw '/api/v1/namespaces/shop/configmaps?resourceVersion=0'"))
            return sorted(item["data"]["text"] for item in listing["items"])
        recipe.wait_until("both objects in the watch cache", lambda: cached() == ["hello-after", "hello-before"])
        recipe.wait_until("a compaction", lambda: b"compacted" in read_stored(recipe, "before", revision))
        for name in ("before", "after"):
            stored, = json.loads(read_stored(recipe, name))["kvs"]
            assert f"hello-{name}".encode() in base64.b64decode(stored["value"]), stored
