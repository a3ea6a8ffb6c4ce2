"""Nodes are lost, replaced and drained."""

import re

from cluster import wait_until
from year import Year
from year_hosts import PATIENCE_S

RECOVER = "sudo quorate recover --config /etc/quorate/serve.toml"


def lose_first_host(year: Year) -> None:
    cluster = year.cluster
    cluster.voters.pop(1).destroy()
    for writer in year.writers:
        writer.wait_for_progress()
    cluster.admin("user rotate admin --to admin")
    cluster.seat.send("admin", year.workstation)
    year.workstation.type("quorate user list --cluster admin")
    cluster.add_voter(6, "--replace 1")


def drain_worker(year: Year) -> None:
    cluster = year.cluster
    node = max(cluster.workers)
    cluster.admin(f"node drain {node}")
    host = cluster.workers.pop(node)
    cluster.admin(f"node remove {node}")
    host.destroy()


def wait_until_replicated(year: Year, node: int) -> None:
    """Waits until the node has applied all that is committed at this moment."""
    groups = [group for status in year.cluster.statuses().values() for group in status.get("groups", [])]
    def has_applied() -> bool:
        own = year.cluster.groups(node)
        return all(own[group["name"]]["applied"] >= group["commit"] for group in groups)
    wait_until(f"n{node} to catch up", has_applied, PATIENCE_S, 0.5)


def lose_majority(year: Year) -> None:
    """`recover` gives up only writes that never reached the survivor. Those are at most the ones acknowledged after it was last seen up to date."""
    cluster = year.cluster
    *lost, survivor = cluster.voters
    safe = [len(writer.acknowledged) for writer in year.writers]
    wait_until_replicated(year, survivor)
    for host in [cluster.voters.pop(node) for node in lost]:
        host.destroy()
    for host in cluster.nodes.values():
        host.type("sudo systemctl stop quorate")
    at_risk = [writer.acknowledged[count:] for writer, count in zip(year.writers, safe, strict=True)]

    cluster.seat.type(RECOVER, status=1)
    printed = cluster.seat.type(f"{RECOVER} --give-up {','.join(map(str, sorted(lost)))}")
    new_id = re.findall(r"--join ([0-9a-f]+)", printed)[0]
    cluster.seat.type("sudo systemctl start quorate")
    for host in cluster.workers.values():
        host.type(f"{RECOVER} --join {new_id}")
        host.type("sudo systemctl start quorate")
    wait_until("the recovered nodes", lambda: cluster.statuses().keys() == cluster.nodes.keys(), PATIENCE_S, 1)
    for number in (7, 8):
        cluster.add_voter(number)
    cluster.wait_until_healthy()

    for writer, numbers in zip(year.writers, at_risk, strict=True):
        given_up = writer.missing(cluster.seat.address, numbers) if numbers else []
        assert given_up == numbers[len(numbers) - len(given_up):], f"{writer.kind.name} has lost {given_up}, but kept later writes"
        year.note(f"{writer.kind.name}: {len(given_up)} acknowledged writes had not reached the survivor")
        for number in given_up:
            writer.acknowledged.remove(number)
