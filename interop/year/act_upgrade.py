"""An upgrade from the old build, which is taken back once."""

from pathlib import Path

from cluster import wait_until
from year import Year
from year_hosts import PATIENCE_S


def install(year: Year, binary: Path) -> None:
    for host in year.cluster.nodes.values():
        host.type(f"sudo install {binary} /usr/bin/quorate")


def levels(year: Year, kind: str) -> set[int]:
    statuses = year.cluster.statuses()
    assert statuses.keys() == year.cluster.nodes.keys(), f"only the nodes {list(statuses)} answer"
    return {status[kind] for status in statuses.values()}


def check_installed_build_runs(year: Year) -> None:
    for host in year.cluster.nodes.values():
        running = (host.node_process() / "exe").readlink()
        assert running == Path("/usr/bin/quorate"), f"{host.name} runs {running}"


def hold(year: Year) -> None:
    old_level, = levels(year, "cluster_level")
    install(year, year.cluster.new)
    year.cluster.admin("upgrade --hold")
    check_installed_build_runs(year)
    year.check()
    assert min(levels(year, "build_level")) > old_level
    assert levels(year, "cluster_level") == {old_level}, "the level was not held"
    year.cluster.admin("status")


def go_back(year: Year) -> None:
    assert year.cluster.old
    old_level = levels(year, "cluster_level")
    install(year, year.cluster.old)
    year.cluster.admin("upgrade")
    check_installed_build_runs(year)
    assert levels(year, "build_level") == old_level


def finish(year: Year) -> None:
    cluster = year.cluster
    hold(year)
    cluster.admin("upgrade --finish")
    wait_until("the new level", lambda: levels(year, "cluster_level") == levels(year, "build_level"), PATIENCE_S, 1)
    year.workstation.type(f"sudo install {cluster.new} /usr/bin/quorate")
    cluster.admin_flag = ""
    for host in cluster.voters.values():
        wait_until(f"an administrator on {host.name}", lambda host=host: host.run("sudo quorate user list").returncode == 0, PATIENCE_S, 1)
