"""`quorate verify` passes Quorate, and `quorate check` agrees about the saved history. `--faults local` needs a cluster from `quorate up`."""

import json
import re

import pytest

from tests.harness import QUORATE, LocalCluster, run


def test_an_undisturbed_etcd_passes(admin):
    admin.quorate("verify --api etcd --duration 2s")


def test_a_swap_of_a_first_value_raises_no_false_alarm(admin):
    """With many keys, some are swapped before anybody has written them."""
    admin.quorate("verify --duration 2s --clients 1 --keys 100")


def test_an_undisturbed_zookeeper_passes_until_a_read_is_forged(admin):
    history = admin.home / "history.jsonl"
    admin.quorate(f"verify --duration 2s --history {history}")
    admin.quorate(f"check {history}")
    lines = [json.loads(line) for line in history.read_text().splitlines()]
    reads = {line["id"] for line in lines if line.get("f") == "read"}
    [line for line in lines if line.get("type") == "ok" and line.get("id") in reads][-1]["value"] = -1
    history.write_text("".join(json.dumps(line) + "\n" for line in lines))
    admin.fails(f"quorate check {history}", code=1)


@pytest.mark.parametrize("seconds", [6, pytest.param(15, marks=pytest.mark.long)])
@pytest.mark.parametrize("api", ["zookeeper", "etcd", "redis"])
def test_a_cluster_passes_while_its_nodes_are_killed_and_paused(api, seconds, seed):
    with LocalCluster() as cluster:
        report = cluster.quorate(f"verify --api {api} --servers {cluster.addresses(api)} --duration {seconds} --seed {seed} "
                                 f"--faults local --dir {cluster.data_dir} --history history.jsonl --html history.html")
        assert re.search(r"\b[1-9]\d* faults?\b", report)
        cluster.quorate("check history.jsonl" + (" --promise linearizable,session-order" if api == "etcd" else ""))


def test_a_file_that_is_no_history_is_refused(tmp_path):
    (tmp_path / "cluster.json").write_text(json.dumps({"nodes": [{"id": 1}]}, indent=2))
    run(QUORATE, "check", tmp_path / "cluster.json", code=65)


def test_verify_says_when_no_server_answers():
    run(QUORATE, "verify", "--servers", "127.0.0.1:1", "--duration", 1, code=69, timeout=60)
