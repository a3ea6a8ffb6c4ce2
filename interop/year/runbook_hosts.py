"""The runbook for a dead host."""

import re
import shutil

from act_members import wait_until_replicated
from cluster import wait_until
from runbook import Runbook
from runbook_changes import SECRETS
from year import Year
from year_cluster import token_in
from year_hosts import PATIENCE_S, Host


def new_host(year: Year, number: int) -> Host:
    host = year.cluster.add_host(number)
    host.install_package(year.cluster.new)
    return host


def keep_only(year: Year, counts: list[int]) -> None:
    """Each writer keeps its first writes. A recovery or a restore may lose the later ones."""
    for writer, count in zip(year.writers, counts, strict=True):
        del writer.acknowledged[count:]


def lose_voter(year: Year, page: Runbook) -> None:
    heading = "A voter is lost"
    cluster = year.cluster
    cluster.voters.pop(3).destroy()
    for writer in year.writers:
        writer.wait_for_progress()
    assert re.search(r"n3 .*node_down", page.type("A host has died", cluster.seat))
    token = token_in(page.type(heading, cluster.seat))
    host = new_host(year, 6)
    page.type(heading, host, values={"TOKEN": token})
    cluster.voters[host.node_id()] = host
    page.type(heading, cluster.seat)


def lose_worker(year: Year, page: Runbook) -> None:
    cluster = year.cluster
    cluster.workers.pop(5).destroy()
    metrics = 'cd /var/lib/quorate/local && curl --silent --cacert ca.pem --oauth2-bearer "$(cat token)" https://127.0.0.1:8080/metrics'
    wait_until("the end of its links", lambda: all("\nquorate_links 1\n" in host.run(metrics).stdout for host in cluster.voters.values()), PATIENCE_S, 2)
    page.type("A worker is lost", cluster.seat)


def lose_majority(year: Year, page: Runbook) -> None:
    heading = "A majority is lost"
    cluster = year.cluster
    survivor, *lost = cluster.voters
    safe = [len(writer.acknowledged) for writer in year.writers]
    wait_until_replicated(year, survivor)
    for node in lost:
        cluster.voters.pop(node).destroy()
    assert "no_majority" in cluster.admin("status", status=1)
    page.type(heading, cluster.seat)
    keep_only(year, safe)
    printed = page.type(heading, cluster.seat, values={"2,3": ",".join(map(str, lost))})
    page.type(heading, *cluster.workers.values(), values={"CLUSTER_ID": re.findall(r"--join ([0-9a-f]+)", printed)[0]})
    wait_until("the recovered nodes", lambda: cluster.statuses().keys() == cluster.nodes.keys(), PATIENCE_S, 1)
    token = token_in(page.type(heading, cluster.seat))
    hosts = [new_host(year, number) for number in (7, 8)]
    page.type(heading, *hosts, values={"TOKEN": token})
    cluster.voters |= {host.node_id(): host for host in hosts}
    page.type(heading, cluster.seat)


def lose_everything(year: Year, page: Runbook) -> None:
    """The writers keep their folder, so they work only if the backup has kept the authority."""
    heading = "Every host is lost"
    cluster = year.cluster
    safe = [len(writer.acknowledged) for writer in year.writers]
    backup = re.findall(r"(\w+) +verified", cluster.admin("backup schedule run --wait"))[0]
    for host in cluster.nodes.values():
        host.destroy()
    hosts = [new_host(year, number) for number in (9, 10, 11)]
    for host, old in zip(hosts, cluster.voters.values(), strict=True):
        host.renumber(old.address)
    year.workstation.type("sudo ip neighbour flush dev bridge")
    keep_only(year, safe)
    first, *others = hosts
    for secret in SECRETS:
        shutil.copy(year.workstation.home / secret, first.home)
    assert backup in page.type(heading, first)
    token = token_in(page.type(heading, first, values={"BACKUP_ID": backup}))
    page.type(heading, *others, values={"TOKEN": token})
    cluster.voters = {host.node_id(): host for host in hosts}
    cluster.workers = {}
    wait_until("the new voters", cluster.is_complete, PATIENCE_S, 1)
    page.type(heading, first, values={"BACKUP_ID": backup})


def run(year: Year, page: Runbook) -> None:
    for lose in (lose_voter, lose_worker, lose_majority):
        lose(year, page)
        year.check()
    lose_everything(year, page)
