"""Times the dashboard's pages on a large cluster with a large bucket, and takes screenshots.

    scale.py --quorate target/release/quorate --nodes 100 --objects 1000000 --out shots

It fails if a page is wrong. The times are only reported.
"""

import argparse
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / folder) for folder in ("harness", "cluster")]
import namespaces
from browser import Browser
from cluster import Record
from driver import SITE, Console
from secure_cluster import SecureCluster

BUCKET = "events"
LOADS = 5
VOTERS = 5
# Records when the overview has shown its cards and its workers, in milliseconds since the navigation began.
STOPWATCH = """new MutationObserver(() => {
    if (document.querySelector("#services .pill") && document.querySelector("#racks td")) window.shownMs ??= performance.now();
}).observe(document, { childList: true, subtree: true })"""


def overview(console: Console, nodes: int, out: Path) -> str:
    console.page.call("Page.addScriptToEvaluateOnNewDocument", source=STOPWATCH)
    times = []
    for _ in range(LOADS):
        console.page.go("about:blank")
        # Without an open page, the node stops collecting the cluster's state.
        time.sleep(3)
        console.page.go(SITE)
        times.append(console.wait("the overview", "window.shownMs"))
    console.sees("#workers-note", f"{nodes - VOTERS} of {nodes - VOTERS} workers answer")
    console.sees("#events", "admin")
    console.check_page()
    console.screenshot(out / "overview.png")
    return f"{nodes} nodes: median {statistics.median(times):.0f} ms, at most {max(times):.0f} ms"


def timed(console: Console, fragment: str, selector: str, text: str) -> str:
    began = time.monotonic()
    console.page.run(f"location.hash = '#{fragment}'")
    console.sees(selector, text)
    return f"{fragment} {1000 * (time.monotonic() - began):.0f} ms"


def nodes_and_charts(console: Console, nodes: int, out: Path) -> str:
    listed = timed(console, "nodes", "#all-nodes-note", f"{nodes} of {nodes} nodes")
    console.screenshot(out / "nodes.png")
    console.begin(f"Drain n{nodes}")
    console.screenshot(out / "action.png")
    console.close()
    charted = timed(console, "figures", "#plot-memory .key:last-child", "iB")
    console.screenshot(out / "figures.png")
    console.check_page()
    return f"{listed}, {charted}"


def bucket(console: Console, objects: int, out: Path) -> str:
    sized = timed(console, "s3", "#s3-list", f"{objects:,}".replace(",", "\u2009"))
    console.screenshot(out / "buckets.png")
    listed = timed(console, f"s3/{BUCKET}/quorate-bench%2F", "#s3-list", "Download")
    console.click("#s3-next")
    console.click("#s3-previous")
    console.wait("the first page", "!document.querySelector('#s3-next').disabled")
    console.check_page()
    console.screenshot(out / "objects.png")
    return f"{objects} objects: {sized}, {listed}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--nodes", type=int, default=100, help="five voters, and workers; at most 100")
    parser.add_argument("--objects", type=int, default=1_000_000, help="more than 100")
    parser.add_argument("--out", type=Path, required=True, help="the folder for the screenshots")
    arguments = parser.parse_args()
    namespaces.enter()
    nodes, objects, out = arguments.nodes, arguments.objects, arguments.out
    out.mkdir(parents=True, exist_ok=True)
    record = Record()
    with SecureCluster(arguments.quorate, "--nodes", str(VOTERS), "--workers", str(nodes - VOTERS), "--racks", "4") as cluster, Browser() as browser:
        console = Console(cluster, browser)
        cluster.quorate("user", "add", "shop", f"--grant=s3:{BUCKET}")
        fill = f"quorate bench s3 --bucket {BUCKET} --keys {objects} --size 0 --fill --clients 64 --reads 100 --warmup 0 --seconds 1"
        subprocess.run(["bash", "-ec", f'. "$1/env"; . "$1/s3.env"; {fill}', "bash", cluster.admin], env={"PATH": f"{cluster.dir}/bin:{os.defpath}"}, check=True, stdout=subprocess.DEVNULL)
        console.log_in(cluster.admin)
        record.case("the first page", overview, console, nodes, out)
        record.case("the nodes and their charts", nodes_and_charts, console, nodes, out)
        record.case("a large bucket", bucket, console, objects, out)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
