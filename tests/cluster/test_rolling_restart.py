"""Each voter in turn stops in order, and starts again. Every write takes effect once, and no session expires."""

import os
import signal
import time

import pytest

from tests.harness import Cluster, faults, processes
from tests.zookeeper import wire

from .rolling import restart_under_load


@pytest.mark.timed
@pytest.mark.release
def test_no_client_waits_half_a_second_for_a_write(monkeypatch):
    # kazoo would load the system's certificates for each new connection, which takes longer than the failover.
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)
    # Small machines have no connection threads by default.
    with Cluster(config={"connection_threads": 2}, on_disk=True) as cluster:
        assert restart_under_load(cluster) < float(os.environ.get("E2E_ROLLING_GAP_MAX_S", "0.5"))


@pytest.mark.parametrize("threads", [0, 2])
def test_zookeeper_clients_move_on_while_another_service_delays_the_stop(threads):
    with Cluster(config={"connection_threads": threads}, disks=True) as cluster:
        node = cluster[1]
        cluster.admin.webhdfs(node).put("/file", b"x" * 100_000)
        # A chunkserver saves the position of its scrub when it stops.
        with wire.Connection(cluster.admin, node) as session, faults.hanging_disk(node, node.data_dir / "files"):
            node.signal(signal.SIGTERM)
            with pytest.raises(wire.Closed):
                session.packet()
            time.sleep(0.5)
            assert processes.is_alive(node.pid), "nothing has delayed the stop"
        assert not node.wait_for_exit()
        node.start()
