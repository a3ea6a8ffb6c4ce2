"""More clients log in at one node than it can verify passwords within their timeout.

They use etcd's own passwords and no certificate, so the cluster is that of `quorate up`.
"""

import os
import time

import pytest

from tests.harness import LocalCluster, Unknown, background

ROOT = {"name": "root", "password": "secret"}
# The default of etcdctl's `--dial-timeout`, which covers the login.
TIMEOUT_S = 2


@pytest.fixture
def two_cores():
    """With many cores, no queue would form."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, sorted(cores)[:2])
    yield
    os.sched_setaffinity(0, cores)


def log_in(user, delay_s, deadline):
    time.sleep(delay_s)
    while time.monotonic() < deadline:
        try:
            with user.etcd(1, TIMEOUT_S) as gateway:
                return bool(gateway.call("auth/authenticate", **ROOT)["token"])
        except Unknown as error:
            if not isinstance(error.__cause__, TimeoutError):
                raise
    return False


@pytest.mark.timed
def test_clients_that_time_out_and_retry_are_all_served(two_cores, scaled):
    count = scaled(400)
    with LocalCluster() as cluster, cluster.admin.etcd() as gateway:
        gateway.call("auth/user/add", **ROOT)
        gateway.call("auth/role/add", name="root")
        gateway.call("auth/user/grant", user="root", role="root")
        gateway.call("auth/enable")
        deadline = time.monotonic() + 90
        logins = [background(log_in, cluster.admin, TIMEOUT_S * number / count, deadline) for number in range(count)]
        assert sum(login.result() for login in logins) == count
