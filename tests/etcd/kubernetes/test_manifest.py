"""Our manifest, with a real API server and its controllers. No kubelet runs, so the test reports the pods' status."""

import json
import re
import time

import pytest

from tests.harness import TARGET, LocalCluster, eventually, run, step, tools, wait_until
from tests.install.manifest import MANIFEST

from . import SCRIPTS, api_server

PROGRAMS = TARGET / "recipes/kubernetes/bin"
pytestmark = [pytest.mark.long, pytest.mark.needs(SCRIPTS, tools.Program("openssl", "openssl"), tools.Script("tests/recipes/setup kubernetes", ("micromamba",)))]


def test_a_restricted_namespace_admits_the_pods_and_a_new_image_stops_none(tmp_path):
    def kubectl(line, **options):
        return run(PROGRAMS / "kubectl", "--kubeconfig", tmp_path / "kubeconfig", *line.split(), **options).stdout

    def images():
        return {pod["metadata"]["name"]: pod["spec"]["containers"][0]["image"] for pod in json.loads(kubectl("get pods -o json"))["items"]}

    def apply(manifest, image):
        kubectl("apply --validate=strict -f -", input=re.sub(r"image: \S+", f"image: {image}", manifest))

    with LocalCluster(1) as cluster, api_server(PROGRAMS, tmp_path, [cluster.admin.url("etcd")], MANAGER="yes"):
        with step("pods with the rolling updates of release 0.2.0, of which the first is down"):
            eventually(lambda: kubectl("label namespace default pod-security.kubernetes.io/enforce=restricted"))
            apply(re.sub(r" *updateStrategy: .*\n", "", MANIFEST), "old")
            wait_until("three pods", lambda: len(images()) == 3)
            ready = json.dumps({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}, separators=(",", ":"))
            for pod in ("quorate-1", "quorate-2"):
                kubectl(f"patch pod {pod} --subresource=status --patch {ready}")
        with step("a new image replaces no pod"):
            apply(MANIFEST, "new")
            wait_until("the controller", lambda: kubectl("get statefulset quorate -o jsonpath={.status.observedGeneration}") == "2")
            time.sleep(3)
            assert images() == {"quorate-0": "old", "quorate-1": "old", "quorate-2": "old"}
        with step("a deleted pod gets it"):
            kubectl("delete pod quorate-0")
            wait_until("the new pod", lambda: images() == {"quorate-0": "new", "quorate-1": "old", "quorate-2": "old"})
