"""The runbooks for planned changes: going live, a load balancer, an upgrade and new addresses."""

import json
import shutil

from tests.harness import ROOT, faults, wait_until
from tests.manual.hosts import PackagedCluster
from tests.manual.private import resolve

from .acts import move_to_new_subnet, running_builds
from .runbook import SECRETS, VERIFY_BACKUP, Runbook
from .shop import Shop

BALANCER = "store.example.com"


def go_live(cluster: PackagedCluster, shop: Shop, page: Runbook) -> None:
    workstation = cluster.workstation

    def count_series(query: str) -> int:
        done = workstation.run(f"curl --silent --fail --data-urlencode 'query={query}' http://127.0.0.1:9090/api/v1/query")
        return 0 if done.returncode else len(json.loads(done.stdout)["data"]["result"])

    page.type("Check the hosts", *cluster.machines)
    page.type("Hand out credentials", cluster.seat)
    cluster.seat.send("ann", workstation)
    assert "web" in workstation.type("quorate user list --cluster ann")

    page.type("Schedule backups", cluster.seat)
    for secret in SECRETS:
        shutil.move(cluster.seat.dir / secret, workstation.dir)
    assert "no damage" in workstation.type(VERIFY_BACKUP)

    page.type("Set up alerts", cluster.seat)
    cluster.seat.send("prometheus", workstation)
    shutil.copy(ROOT / "packaging/monitoring/quorate-alerts.yml", workstation.dir)
    (workstation.dir / "prometheus.yml").write_text("global: {evaluation_interval: 2s}\n" + page.take("Set up alerts"))
    prometheus = workstation.launch("prometheus", "prometheus --config.file prometheus.yml --storage.tsdb.path series --web.listen-address 127.0.0.1:9090")
    wait_until("the series of all voters", lambda: count_series("quorate_hosts_may_fail == 1") == 3)

    page.type("Try a failure", cluster[3])
    shop.wait_for_progress()
    # A pending alert counts, which saves its minute.
    wait_until("the alert", lambda: count_series('ALERTS{alertname="QuorateNodeDown",instance="10.0.0.3:8080"}') == 1)
    page.type("Try a failure", cluster[3])
    prometheus.terminate()


def balance(cluster: PackagedCluster, shop: Shop, page: Runbook) -> None:
    """Node 3 loses its peers but still accepts connections, so only the readiness check can take it out."""
    workstation, services = cluster.workstation, ("s3", "redis")
    page.type("Add a name", *cluster.machines[:3])
    page.type("Add a name", cluster.seat)
    shop.check()
    resolve({BALANCER: workstation.host.address})
    workstation.type("sudo install -D ann/ca.pem /etc/haproxy/ca.pem")
    (workstation.dir / "haproxy.cfg").write_text(page.take("Check readiness"))
    haproxy = workstation.launch("haproxy", "haproxy -db -n 100 -f haproxy.cfg")
    page.type("Check readiness", workstation)

    def check_with_node_3(state: str) -> None:
        wait_until(f"n3 {state}", lambda: all(f"{name}/n3 is {state}" in (workstation.dir / "haproxy.log").read_text() for name in services))
        shop.wait_for_progress()
        # The balancer takes the nodes in turn.
        for _ in cluster.voters:
            shop.read_latest(BALANCER, *services)

    with faults.partitioned(cluster[3]):
        check_with_node_3("DOWN")
    check_with_node_3("UP")
    haproxy.terminate()


def upgrade(cluster: PackagedCluster, _: Shop, page: Runbook) -> None:
    """Both releases are copies of one build, and each node must run the copy that was installed last. The first year changes the level."""
    for node in cluster:
        for release in ("old", "new"):
            (node.dir / release).symlink_to(cluster.dir / "bin")
    before = {node.pid for node in cluster}
    page.type("Install the release", cluster.workstation)
    assert before.isdisjoint(node.pid for node in cluster)
    assert running_builds(cluster) == {"/usr/bin/quorate"}
    for heading in ("Install the release", "Go back"):
        page.type(heading, *cluster.machines)
        assert running_builds(cluster) == {"/usr/bin/quorate (deleted)"}
        page.type(heading, cluster.seat)
        assert running_builds(cluster) == {"/usr/bin/quorate"}
        assert "level_held" in cluster.quorate("status")
    page.type("Finish", cluster.seat)
    wait_until("the end of the hold", lambda: "level_held" not in cluster.quorate("status"))


def renumber(cluster: PackagedCluster, shop: Shop, page: Runbook) -> None:
    cluster[3].renumber("10.0.0.33")
    page.type("Move one host", cluster[3])
    shop.check()

    page.type("Move a whole site", *cluster.machines)
    page.type("Move a whole site", *cluster.machines, values={"10.0.0.1=10.0.1.1,10.0.0.2=10.0.1.2,10.0.0.3=10.0.1.3": move_to_new_subnet(cluster)})
    cluster.wait_until_healthy()

    cluster.workstation.send("shop", cluster.seat)
    page.type("Tell the clients", cluster.seat)
    cluster.seat.send("shop", cluster.workstation)
    assert "check-" in cluster.workstation.type(". shop/env && etcdctl get /shop/check")
