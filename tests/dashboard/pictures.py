"""Takes the pictures of docs/running/dashboard.md, of clusters from `quorate up`.

    python -m tests.dashboard.pictures docs/pictures [SECONDS OF LOAD]
"""

import contextlib
import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from tests.harness import LocalCluster, Nodes, background, faults, verdict
from tests.harness.browser import Browser, Page

from .pages import choose_znode, open_page, turn_to
from .playground import KILL, Playground

CONFIG = {"replicas": 3, "image": "registry.example/api:2.14.1", "limits": {"cpu": 2, "memory": "512Mi"}, "features": ["search", "billing"]}
ZNODES = {"/services/api/config": json.dumps(CONFIG), "/services/billing/config": '{"replicas": 2}', "/locks/nightly-backup": ""}


def take(page: Page, file: Path) -> None:
    """Takes the whole page, whatever its height."""
    for height in ("700", "document.documentElement.scrollHeight"):
        page.resize(1280, page.run(height))
        time.sleep(1.2)  # The next update redraws it.
    page.screenshot(file)
    assert not page.problems, page.problems


@contextlib.contextmanager
def applications(cluster: Nodes) -> Iterator[None]:
    """Data, sessions and watches that look like those of real programs."""
    with contextlib.ExitStack() as clients, cluster.admin.etcd() as etcd:
        for path, data in ZNODES.items():
            with cluster.admin.zookeeper() as session:
                session.create(path, data.encode(), makepath=True)
        etcd.call("lease/grant", ID=7587, TTL=600)
        etcd.put("config/api", json.dumps(CONFIG))
        etcd.put("feature/dark-mode", "on")
        for node in cluster:
            etcd.put(f"registry/nodes/worker-{node.id}", "ready", lease=7587)
            clients.enter_context(cluster.admin.etcd(node)).watch(**etcd.range_of("registry/"))
            session = clients.enter_context(cluster.admin.zookeeper(node))
            session.create(f"/kafka/brokers/ids/{node.id}", b'{"port": 9092}', ephemeral=True, makepath=True)
            session.get("/services/api/config", watch=lambda _: None)
        yield


def dashboard(browser: Browser, out: Path, seconds: int) -> None:
    with LocalCluster(flags="--edit", compare_digests=False) as cluster, browser.page() as page:
        # This gives the Raft page two terms to show.
        with faults.killed(cluster.leader()):
            cluster.leader()
        with applications(cluster):
            flags = f"--clients 3 --reads 90 --rate 250 --keys 2 --warmup 0 --duration {seconds + 20}"
            loads = [background(cluster.quorate, f"bench {it} {flags}") for it in ("zk", "kv")]
            open_page(page, "cluster", cluster.leader())
            time.sleep(seconds)
            take(page, out / "dashboard.png")
            for name in ("raft", "figures", "clients", "keys"):
                turn_to(page, name)
                if name == "keys":
                    page.click("#keys button", "config/api")
                take(page, out / f"{name}.png")
            turn_to(page, "znodes")
            choose_znode(page, "/services/api/config")
            page.click("#znode button", "Edit")
            page.type("#edit-text", json.dumps(CONFIG | {"replicas": 5, "image": "registry.example/api:2.15.0"}))
            take(page, out / "editing.png")
        turn_to(page, "redis")
        loads.append(background(cluster.quorate, f"bench redis --servers {cluster.addresses('redis')} --clients 12 --reads 70 --rate 500 --keys 5000 --fill"))
        page.wait("the chain", "document.querySelectorAll('#redis-chain .good').length === 3")
        time.sleep(3)
        take(page, out / "redis.png")
        for load in loads:
            load.result()


def own_pages(browser: Browser, out: Path) -> None:
    with LocalCluster(1, flags="--secure", compare_digests=False) as cluster, browser.page() as page:
        cluster.admin.s3().create_bucket(Bucket="photos")
        user = cluster.add_user("shop", "s3:photos")
        for key in ("2026/cat.jpg", "2027/dog.jpg", "index.html", "logo.svg"):
            user.s3().put_object(Bucket="photos", Key=key, Body=bytes(4000 * len(key)))
        page.log_in(user, "s3/photos/")
        page.sees("#s3-list", "logo.svg")
        page.resize(1280, 490)
        page.screenshot(out / "own-pages.png")


def playground_and_player(browser: Browser, out: Path) -> None:
    with LocalCluster(flags="--playground", compare_digests=False) as cluster, browser.page() as page:
        ground = Playground(cluster, page)
        ground.wait_for_progress()
        ground.press(KILL, leader := ground.leader())
        ground.wait_for_role(leader, "stopped")
        ground.wait_for_progress()
        ground.press("Start")
        ground.wait_for_role(leader, "follower")
        ground.press("Cut off")
        ground.wait_for_cut_links(2)
        ground.wait_for_progress()
        take(page, out / "playground.png")

        cluster.quorate("sim raft --seed 5 --html storm.html")
        page.go(f"file://{cluster.admin.home}/storm.html")
        page.wait("the run", "document.querySelectorAll('#story li').length > 5")
        page.run("[...document.querySelectorAll('#story button')].find((it) => it.textContent.includes('elected leader of term 2')).click()")
        take(page, out / "player.png")
        cluster.admin.run("quorate lesson figure-8 --without own-term --html", 1)
        page.go(f"file://{cluster.admin.home}/figure-8.html")
        page.wait("the lesson", "document.querySelector('#story .step')")
        page.press("End")
        take(page, out / "lesson.png")


if __name__ == "__main__":
    with verdict.judged(), Browser() as chromium:
        dashboard(chromium, Path(sys.argv[1]), int(sys.argv[2]) if sys.argv[2:] else 90)
        own_pages(chromium, Path(sys.argv[1]))
        playground_and_player(chromium, Path(sys.argv[1]))
