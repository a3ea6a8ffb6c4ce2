"""Each voter in turn stops in order, and starts again. Every write takes effect once, and no session expires."""

import os

import pytest

from tests.harness import Cluster

from .rolling import restart_under_load


@pytest.mark.timed
@pytest.mark.release
def test_no_client_waits_half_a_second_for_a_write(monkeypatch):
    # kazoo would load the system's certificates for each new connection, which takes longer than the failover.
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)
    # Small machines have no connection threads by default.
    with Cluster(config={"connection_threads": 2}, on_disk=True) as cluster:
        assert restart_under_load(cluster) < float(os.environ.get("E2E_ROLLING_GAP_MAX_S", "0.5"))
