"""What an open page costs, and the pages of a large cluster. Run with `-s` to see the figures."""

import contextlib
import statistics
import time
from pathlib import Path

import pytest

from tests.harness import TARGET, Cluster, tools
from tests.harness.browser import Browser
from tests.workloads import EtcdLoad, Loads, ZooKeeperLoad

from .console import Console

SECONDS = 8
SCREENSHOTS = TARGET / "screenshots"
# Records when the overview has shown its cards and its workers, in milliseconds since the navigation began.
STOPWATCH = """new MutationObserver(() => {
    if (document.querySelector("#services .pill") && document.querySelector("#racks td")) window.shownMs ??= performance.now();
}).observe(document, { childList: true, subtree: true })"""


def cpu_ns(node):
    """Clock ticks are too coarse for a percent of a few seconds."""
    return sum(int(file.read_text().split()[0]) for file in Path(f"/proc/{node.pid}/task").glob("*/schedstat"))


@contextlib.contextmanager
def core_shares(cluster):
    shares, began, before = [], time.monotonic_ns(), list(map(cpu_ns, cluster))
    yield shares
    shares += [(cpu_ns(node) - then) / (time.monotonic_ns() - began) for node, then in zip(cluster, before, strict=True)]


def stream_kib_per_s(cluster):
    with cluster.admin.http() as connection, connection.send("GET", "/dashboard/stream") as stream:
        received, end = 0, time.monotonic() + SECONDS
        while time.monotonic() < end:
            received += len(stream.read1(1 << 16))
    return received / SECONDS / 1024


@pytest.mark.timed
@pytest.mark.parametrize("voters", [3, 5])
def test_an_open_page_costs_little(voters):
    with Cluster(voters, compare_digests=False, on_disk=True) as cluster:
        with Loads(cluster, [ZooKeeperLoad, EtcdLoad], pause_s=0):
            time.sleep(SECONDS)
            busy = stream_kib_per_s(cluster)
        time.sleep(2)
        with core_shares(cluster) as closed:
            time.sleep(SECONDS)
        with core_shares(cluster) as opened:
            idle = stream_kib_per_s(cluster)
    cost = max(now - then for now, then in zip(opened, closed, strict=True))
    print(f"{idle:.1f} KiB/s, under load {busy:.1f}; at most {cost:.2%} of a core")
    assert 0.1 < idle < 20 and 0.1 < busy < 20 and cost < 0.01


def time_the_overview(console):
    console.go("about:blank")
    # Without an open page, the node stops collecting the cluster's state.
    time.sleep(3)
    console.go(console.site)
    return console.wait("the overview", "window.shownMs")


def show(console, name, fragment, selector, text):
    began = time.monotonic()
    console.run(f"location.hash = '{fragment}'")
    console.sees(selector, text)
    print(f"{name}: {time.monotonic() - began:.2f} s")
    console.check()
    console.screenshot(SCREENSHOTS / f"{name}.png")


@pytest.mark.long
@pytest.mark.needs(tools.CHROMIUM)
def test_the_pages_of_a_large_cluster_with_a_large_bucket(scaled, tmp_path):
    """The times are only reported. The nodes share loopback, because 100 hosts would overflow the kernel's table of neighbours."""
    workers, objects = scaled(95), max(scaled(1_000_000), 101)
    SCREENSHOTS.mkdir(exist_ok=True)
    with Cluster(5, workers, hosts=False, compare_digests=False, prepare=lambda node: node.configure({"rack": f"r{node.id % 4}"})) as cluster:
        cluster.quorate(f"bench s3 --bucket events --keys {objects} --size 0 --fill --clients 64 --reads 100 --warmup 0 --duration 1", timeout=7200)
        cluster.add_user("shop", "s3:events")
        with Browser() as browser, Console(browser, cluster, tmp_path) as console:
            console.tab.add_init_script(STOPWATCH)
            times = [time_the_overview(console) for _ in range(5)]
            print(f"loading the first page: median {statistics.median(times):.0f} ms, at most {max(times):.0f} ms")
            console.sees("#events", "admin")
            show(console, "overview", "cluster", "#workers-note", f"{workers} of {workers} workers answer")
            show(console, "nodes", "nodes", "#all-nodes-note", f"{5 + workers} of {5 + workers} nodes")
            console.begin(f"Drain n{5 + workers}")
            console.screenshot(SCREENSHOTS / "action.png")
            console.close()
            show(console, "figures", "figures", "#plot-memory .key:last-child", "iB")
            show(console, "buckets", "s3", "#s3-list", f"{objects:,}".replace(",", "\u2009"))
            show(console, "objects", "s3/events/quorate-bench%2F", "#s3-list", "Download")
            console.click("#s3-next")
            console.click("#s3-previous")
            console.wait("the first page", "!document.querySelector('#s3-next').disabled")
            console.check()
