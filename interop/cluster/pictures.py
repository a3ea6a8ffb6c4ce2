"""The pictures of docs/running/dashboard.md, taken of real clusters in a headless browser.

    pictures.py --quorate target/release/quorate --out docs/pictures [--seconds 45]
"""

import argparse
import base64
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))
from browser import Browser
from cluster import QuorateCluster
from edits import Editing
from etcd_kill import Gateway, b64
from kazoo_basics import close, connect
from playground import NODES, Playground

CONFIG = {"replicas": 3, "image": "registry.example/api:2.14.1", "limits": {"cpu": 2, "memory": "512Mi"}, "features": ["search", "billing"]}


def take(page, out, name, width=1280):
    """All of a page, whatever its height."""
    for height in (700, "document.documentElement.scrollHeight"):
        height = page.run(str(height))
        page.call("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=width < 600)
        time.sleep(1.2)  # for the next news
    picture = base64.b64decode(page.call("Page.captureScreenshot", format="png")["data"])
    with open(os.path.join(out, name + ".png"), "wb") as f:
        f.write(picture)
    assert not page.problems, page.problems


class Load(threading.Thread):
    """Reads and writes of a few clients of both services, enough for curves."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.clients = [connect(host) for host in cluster.hosts]
        for path, data in (("/services/api/config", json.dumps(CONFIG).encode()), ("/services/billing/config", b'{"replicas": 2}'),
                           ("/kafka/brokers/ids", b""), ("/locks/nightly-backup", b"")):
            self.clients[0].ensure_path(path)
            self.clients[0].set(path, data)
        for i, client in enumerate(self.clients):
            client.create("/kafka/brokers/ids/%d" % (i + 1), b'{"port": 9092}', ephemeral=True)
            client.get("/services/api/config", watch=lambda _: None)
        self.callers = [Gateway(member["etcd"]) for member in cluster.members().values()]
        self.callers[0].call("/v3/lease/grant", {"ID": "7587", "TTL": "600"})
        for key, value in (("registry/nodes/worker-1", "ready"), ("registry/nodes/worker-2", "ready"), ("feature/dark-mode", "on")):
            self.callers[0].call("/v3/kv/put", {"key": b64(key), "value": b64(value), "lease": "7587" if "nodes" in key else "0"})
        self.callers[1].call("/v3/kv/put", {"key": b64("config/api"), "value": b64(json.dumps(CONFIG))})
        self.over = False

    def run(self):
        round = 0
        while not self.over:
            round += 1
            asked = [client.get_async("/services/api/config") for client in self.clients for _ in range(12 + round % 7)]
            asked += [client.set_async("/locks/nightly-backup", b"%d" % round) for client in self.clients]
            for caller in self.callers:
                caller.call("/v3/kv/range", {"key": b64("config/api")})
            self.callers[round % 3].call("/v3/kv/put", {"key": b64("registry/heartbeat"), "value": b64(str(round))})
            for answer in asked:
                answer.get()
            time.sleep(0.1)


def cluster_and_editing(binary, browser, out, seconds):
    with QuorateCluster(binary, more=["--edit"]) as cluster:
        leader = cluster.leader()
        cluster.kill(leader)
        cluster.start(leader)  # so that there are two terms to see
        load = Load(cluster)
        load.start()
        watching = [subprocess.Popen([binary, "kv", "--servers", cluster.members()[i]["etcd"], "watch", "--prefix", "registry/"], stdout=subprocess.DEVNULL)
                    for i in (1, 2)]
        with browser.page() as page:
            page.go("http://%s/" % cluster.members()[cluster.leader()]["admin"])
            page.wait("the page", "document.querySelector('#nodes .pill')")
            time.sleep(seconds)
            take(page, out, "dashboard")
            page.run("location.hash = '#raft'")
            take(page, out, "raft")
            page.run("location.hash = '#figures'")
            take(page, out, "figures")
            page.run("location.hash = '#clients'")
            page.wait("the clients", "document.querySelectorAll('#clients tbody tr').length > 5")
            take(page, out, "clients")
            page.run("location.hash = '#keys'")
            page.wait("the keys", "document.querySelector('#keys tbody button')")
            page.run("document.querySelector('#keys tbody button').click()")
            take(page, out, "keys")
            editing = Editing(cluster, page)
            editing.znode("/services/api/config")
            editing.click("znode", "Edit")
            editing.write("edit-text", json.dumps({**CONFIG, "replicas": 5, "image": "registry.example/api:2.15.0"}))
            take(page, out, "editing")
            close(editing.client)
        for process in watching:
            process.kill()
            process.wait()
        load.over = True
        load.join()
        for client in load.clients:
            close(client)


def redis(binary: str, browser: Browser, out: str) -> None:
    with QuorateCluster(binary) as cluster, browser.page() as page:
        servers = ",".join(member["redis"] for member in cluster.members().values())
        page.go("http://%s/#redis" % cluster.members()[1]["admin"])
        load = [binary, "bench", "redis", "--servers", servers, "--clients=12", "--reads=70", "--rate=500", "--keys=5000", "--fill"]
        with subprocess.Popen(load, stdout=subprocess.DEVNULL):
            page.wait("the chain", "document.querySelectorAll('#redis-chain .good').length === 3")
            time.sleep(3)
            take(page, out, "redis")


def playground(binary, browser, out):
    with QuorateCluster(binary, NODES, more=["--playground"]) as cluster, browser.page() as page:
        ground = Playground(cluster, page)
        ground.open()
        ground.goes_on()
        leader = ground.leader()
        ground.take(leader)
        ground.press("Kill \u22129")
        ground.role(leader, "stopped")
        ground.goes_on()
        ground.press("Start")
        ground.role(leader, "follower")
        ground.press("Cut off")
        page.wait("cut links", "document.querySelectorAll('#picture .wire.cut').length === 2")
        ground.goes_on()
        take(page, out, "playground")


def player(binary, browser, out):
    with tempfile.TemporaryDirectory() as directory, browser.page() as page:
        storm = os.path.join(directory, "storm.html")
        subprocess.run([binary, "sim", "raft", "--seed", "5", "--html", storm], check=True, capture_output=True, timeout=120)
        page.go("file://" + storm)
        page.wait("the run", "document.querySelectorAll('#story li').length > 5", 20)
        page.run("[...document.querySelectorAll('#story button')].find((e) => e.textContent.includes('elected leader of term 2')).click()")
        take(page, out, "player")


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--out", metavar="DIR", required=True)
    parser.add_argument("--seconds", type=float, default=90, help="of load before the first picture, for its curves")
    args = parser.parse_args()
    with Browser() as browser:
        cluster_and_editing(args.quorate, browser, args.out, args.seconds)
        redis(args.quorate, browser, args.out)
        playground(args.quorate, browser, args.out)
        player(args.quorate, browser, args.out)


if __name__ == "__main__":
    sys.exit(main())
