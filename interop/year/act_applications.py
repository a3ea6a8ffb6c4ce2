"""Patroni, Kafka and Vault run as the manual shows, while the leaders of their groups are killed."""

import re
import shutil
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from app_kafka import Kafka
from app_patroni import PatroniOnEtcd, PatroniOnZooKeeper
from app_vault import Vault
from application import RECIPES, Application
from cluster import Missing
from year import Year

# Longer than Patroni's `ttl`, Vault's lock and Kafka's session, so that one that is not renewed ends meanwhile.
OUTAGE_S = 35


def add_user(year: Year, application: Application) -> None:
    arguments, = re.findall(rf"^sudo quorate (user add {application.user} .*)$", RECIPES, re.MULTILINE)
    year.cluster.admin(arguments)
    place = f"/etc/{application.program}/quorate"
    first, *others = application.hosts
    year.cluster.seat.send(application.user, first, place)
    for host in others:
        shutil.copytree(first.path(place), host.path(place))


def side_by_side(applications: list[Application], work: Callable[[Application], object]) -> list[object]:
    with ThreadPoolExecutor() as threads:
        return list(threads.map(work, applications))


def kill_leader(year: Year, group: str, applications: list[Application]) -> None:
    cluster = year.cluster
    leader = cluster.groups(next(iter(cluster.voters)))[group]["leader"]
    host = cluster.voters.pop(leader)
    year.note(f"kill -9 of n{leader}, which leads the group {group}")
    host.kill_node()
    killed = time.monotonic()
    side_by_side(applications, lambda it: it.check_undisturbed())
    time.sleep(max(0, killed + OUTAGE_S - time.monotonic()))
    host.type("sudo systemctl start quorate")
    cluster.voters = dict(sorted((cluster.voters | {leader: host}).items()))
    cluster.wait_until_healthy()


def run(year: Year) -> None:
    hosts = [year.cluster.add_host(number) for number in range(11, 15)]
    wanted = [PatroniOnEtcd(hosts[:2]), PatroniOnZooKeeper(hosts[2:]), Kafka(hosts[:1], lambda: year.cluster.seat.address), Vault(hosts[:2])]
    applications = [it for it in wanted if not it.missing()]
    for application in applications:
        add_user(year, application)
    side_by_side(applications, lambda it: it.start())
    for group in ("kv", "coordination"):
        kill_leader(year, group, applications)
    for application, summary in zip(applications, side_by_side(applications, lambda it: it.finish()), strict=True):
        year.note(f"{application.name}: {summary}")
    side_by_side(applications, lambda it: it.stop())
    for application in applications:
        year.cluster.admin(f"user remove {application.user}")
    if missing := [name for it in wanted for name in it.missing()]:
        raise Missing(missing[0])
