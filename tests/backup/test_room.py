"""A restored cluster has as much room as the one that was saved."""

import pytest

from tests.harness import Cluster, tools


@pytest.mark.needs(tools.GUESTS)
def test_an_instance_fits_although_every_service_is_in_use(tmp_path):
    with Cluster(1) as saved:
        saved.quorate("redis create queue --maxmemory 16M")
        saved.admin.redis().set("key", "default")
        saved.admin.redis(instance="queue").set("key", "queue")
        saved.admin.shell(f"""
            quorate zk create /znode value
            quorate kv put key value
            echo to be >words && quorate fs put words /words
            quorate mr run wordcount --input /words --output /counts
            quorate guest run kv {tools.GUESTS.path}/kv.wasm --port 4000
            quorate backup --repository {tmp_path} --unencrypted-secrets""")
    with Cluster(1, init=f"--from {tmp_path}", healthy=False) as restored:
        restored.quorate(f"restore --repository {tmp_path} --finish")
        assert restored.admin.redis(instance="queue").get("key") == b"queue"
