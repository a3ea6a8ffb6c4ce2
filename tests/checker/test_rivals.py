"""`quorate verify` raises no false alarm about Apache ZooKeeper and etcd, even while their leaders are killed."""

import concurrent.futures
import time

import pytest

from tests.harness import QUORATE, ROOT, background, run, tools

pytestmark = pytest.mark.long


@pytest.mark.parametrize(("api", "script", "list_servers", "restart"), [
    pytest.param("zookeeper", "zk-ensemble.sh", "hosts", "start-one", marks=pytest.mark.needs(tools.ZKCLI), id="zookeeper"),
    pytest.param("etcd", "etcd-cluster.sh", "endpoints", "restart-dead", marks=pytest.mark.needs(tools.ETCD, tools.ETCDCTL), id="etcd"),
])
def test_a_rival_passes(api, script, list_servers, restart, tmp_path, scaled, seed, request):
    def rival(verb, *arguments, code=0):
        return run(ROOT / "bench/rivals" / script, verb, tmp_path / api, *arguments, code=code).stdout.strip()

    request.addfinalizer(lambda: rival("stop"))
    rival("start", 21000)
    history = tmp_path / "history.jsonl"
    verify = (QUORATE, "verify", "--api", api, "--servers", rival(list_servers), "--seed", seed, "--history", history, "--duration")
    run(*verify, scaled(5))

    verifying, kills = background(run, *verify, max(5, scaled(20))), 0
    while concurrent.futures.wait([verifying], 2).not_done:
        # During an election, there is no leader to kill.
        if victim := rival("kill-leader", code=None):
            kills += 1
            time.sleep(1.5)
            rival(restart, victim)
    verifying.result()
    assert kills
    run(QUORATE, "check", history)
    if api == "etcd":
        run(QUORATE, "check", history, "--promise", "session-order")
