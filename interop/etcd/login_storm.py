"""Lets more etcd clients log in at one node than it can verify passwords within their timeout.

    login_storm.py --quorate target/release/quorate

Each client tries again until it has a token. All must get one. The script ends with `N passed, M failed`.
"""

import argparse
import contextlib
import os
import resource
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import QuorateCluster, Record
from etcd_kill import Gateway

ROOT = {"name": "root", "password": "secret"}
# The default of etcdctl's `--dial-timeout`, which covers the login.
TIMEOUT_S = 2
CLIENTS = 400
CORES = 2


def log_in(endpoint: str, number: int, deadline: float) -> bool:
    time.sleep(TIMEOUT_S * number / CLIENTS)
    while time.monotonic() < deadline:
        gateway = Gateway(endpoint, TIMEOUT_S)
        with contextlib.closing(gateway.connection), contextlib.suppress(TimeoutError):
            return bool(gateway.call("/v3/auth/authenticate", ROOT)["token"])
    return False


def storm(endpoint: str) -> str:
    gateway = Gateway(endpoint)
    gateway.call("/v3/auth/user/add", ROOT)
    gateway.call("/v3/auth/role/add", {"name": "root"})
    gateway.call("/v3/auth/user/grant", {"user": "root", "role": "root"})
    gateway.call("/v3/auth/enable", {})
    began = time.monotonic()
    with ThreadPoolExecutor(CLIENTS) as pool:
        served = sum(pool.map(lambda number: log_in(endpoint, number, began + 90), range(CLIENTS)))
    assert served == CLIENTS, f"only {served} logged in"
    return f"{served} logged in within {time.monotonic() - began:.1f} s"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    options, record = parser.parse_args(), Record()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    # With many cores, no queue would form.
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[:CORES])
    with QuorateCluster(options.quorate) as cluster:
        record.case("clients that time out and retry are served", storm, cluster.members()[1]["etcd"])
    return int(record.close())


sys.exit(main())
