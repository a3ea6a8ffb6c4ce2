"""The runbooks for planned changes: going live, a load balancer, an upgrade and new addresses."""

import json
import shutil
import subprocess
from pathlib import Path

from act_addresses import NEW_SUBNET
from act_upgrade import check_installed_build_runs
from cluster import wait_until
from manual import DOCS
from runbook import Runbook
from stores import S3, Redis
from year import Year
from year_hosts import PATIENCE_S, Host, install_stand_in

BALANCER = "store.example.com"
SECRETS = ("password", "recovery-secret")


def wait_for_series(host: Host, query: str, count: int) -> None:
    def has_series() -> bool:
        done = host.run(f"curl --silent --fail --data-urlencode 'query={query}' http://127.0.0.1:9090/api/v1/query")
        return done.returncode == 0 and len(json.loads(done.stdout)["data"]["result"]) == count
    wait_until(f"{count} series of {query}", has_series, PATIENCE_S, 1)


def go_live(year: Year, page: Runbook) -> None:
    cluster = year.cluster
    workstation = year.workstation
    page.type("Check the hosts", *cluster.nodes.values())
    page.type("Hand out credentials", cluster.seat)
    cluster.seat.send("ann", workstation)
    assert "web" in workstation.type("quorate user list --cluster ann")

    page.type("Schedule backups", cluster.seat)
    for secret in SECRETS:
        shutil.move(cluster.seat.home / secret, workstation.home)
    assert "no damage" in workstation.type("quorate backup verify --repository /mnt/backups/site --password-file password")

    page.type("Set up alerts", cluster.seat)
    cluster.seat.send("prometheus", workstation)
    shutil.copy(DOCS.parent / "packaging/monitoring/quorate-alerts.yml", workstation.home)
    (workstation.home / "prometheus.yml").write_text("global: {evaluation_interval: 2s}\n" + page.take("Set up alerts"))
    prometheus = workstation.spawn("prometheus", "prometheus --config.file prometheus.yml --storage.tsdb.path series --web.listen-address 127.0.0.1:9090")
    wait_for_series(workstation, "quorate_hosts_may_fail == 1", 3)

    stopped = cluster.voters[3]
    page.type("Try a failure", stopped)
    for writer in year.writers:
        writer.wait_for_progress()
    # A pending alert counts, which saves its minute.
    wait_for_series(workstation, f'ALERTS{{alertname="QuorateNodeDown",instance="{stopped.address}:8080"}}', 1)
    page.type("Try a failure", stopped)
    prometheus.terminate()
    prometheus.wait()


def balance(year: Year, page: Runbook) -> None:
    """Node 3 loses its peers but still accepts connections, so only the readiness check can take it out."""
    cluster = year.cluster
    workstation = year.workstation
    page.type("Add a name", *cluster.voters.values())
    page.type("Add a name", cluster.seat)
    year.check()
    Path("/run/names").write_text(f"127.0.0.1 localhost\n{workstation.address} {BALANCER}\n")
    subprocess.run(["mount", "--bind", "/run/names", "/etc/hosts"], check=True)
    workstation.type("sudo install -D ann/ca.pem /etc/haproxy/ca.pem")
    (workstation.home / "haproxy.cfg").write_text(page.take("Check readiness"))
    haproxy = workstation.spawn("haproxy", "haproxy -db -n 100 -f haproxy.cfg")
    page.type("Check readiness", workstation)

    def serves_with_node_3(state: str) -> None:
        log = cluster.logs / "workstation-haproxy.log"
        wait_until(f"n3 {state}", lambda: all(f"{name}/n3 is {state}" in log.read_text() for name in ("s3", "redis")), PATIENCE_S, 0.5)
        for writer in year.writers:
            if writer.kind in (S3, Redis):
                writer.wait_for_progress()
                # The balancer takes the nodes in turn.
                for _ in cluster.voters:
                    assert not writer.missing(BALANCER, writer.acknowledged[-3:])

    peers = cluster.nodes.keys() - {3}
    for peer in peers:
        cluster.network.part(3, peer)  # type: ignore[no-untyped-call]
    serves_with_node_3("DOWN")
    for peer in peers:
        cluster.network.join(3, peer)  # type: ignore[no-untyped-call]
    serves_with_node_3("UP")
    haproxy.terminate()
    haproxy.wait()


def upgrade(year: Year, page: Runbook) -> None:
    """Both releases are copies of one build, and each node must run the copy that was installed last. `act_upgrade.py` changes the level."""
    cluster = year.cluster
    hosts = list(cluster.nodes.values())
    logins = "".join(f"{host.address}) pid={host.holder} HOME={host.home} ;;\n" for host in hosts)
    install_stand_in("ssh", f'#!/bin/sh\ncase $1 in\n{logins}esac\nshift\nexec nsenter --target "$pid" --mount --net sh -c "cd && $*"\n')
    install_stand_in("apt", '#!/bin/sh\ninstall "$3" /usr/bin/quorate && exec systemctl try-restart quorate\n')
    for host in hosts:
        (host.home / "quorate.deb").symlink_to(cluster.new)
        for release in ("old", "new"):
            (host.home / release).symlink_to(cluster.new.parent)

    before = {host.node_process() for host in hosts}
    page.type("Install the release", year.workstation)
    assert before.isdisjoint(host.node_process() for host in hosts)
    check_installed_build_runs(year)
    for heading in ("Install the release", "Go back"):
        page.type(heading, *hosts)
        assert all((host.node_process() / "exe").readlink().name == "quorate (deleted)" for host in hosts)
        page.type(heading, cluster.seat)
        check_installed_build_runs(year)
        assert "level_held" in cluster.admin("status")
    page.type("Finish", cluster.seat)
    wait_until("the end of the hold", lambda: "level_held" not in cluster.admin("status"), PATIENCE_S, 1)


def renumber(year: Year, page: Runbook) -> None:
    cluster = year.cluster
    cluster.voters[3].renumber("10.0.0.33")
    page.type("Move one host", cluster.voters[3])
    year.check()

    moves = {host: host.address.replace(cluster.subnet, NEW_SUBNET) for host in cluster.nodes.values()}
    pairs = ",".join(f"{host.address}={address}" for host, address in moves.items())
    page.type("Move a whole site", *moves)
    year.workstation.type(f"sudo ip address flush dev bridge && sudo ip address add {NEW_SUBNET}.254/24 dev bridge")
    cluster.subnet = NEW_SUBNET
    for host, address in moves.items():
        host.renumber(address)
    page.type("Move a whole site", *moves, values={"10.0.0.1=10.0.1.1,10.0.0.2=10.0.1.2,10.0.0.3=10.0.1.3": pairs})
    cluster.wait_until_healthy()

    year.workstation.send("shop", cluster.seat)
    page.type("Tell the clients", cluster.seat)
    cluster.seat.send("shop", year.workstation)
    year.workstation.type(". shop/env && etcdctl get /shop/0")
