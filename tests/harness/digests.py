"""Makes sure that the replicas have compared their final states. A node logs a mismatch as an error, which fails the test."""

import contextlib
from collections import defaultdict
from typing import Any

from .http import Refused, Unknown
from .node import Node
from .waiting import eventually

INTERVAL_KEY, INTERVAL_MS = "digest_interval_ms", 500
# A replica rests 20 times as long as its last digest took, which is minutes for a large state.
PATIENCE_S = 1800


def statuses(nodes: list[Node]) -> dict[Node, dict[str, Any]]:
    """Each node's replicas of groups and chains, by name. A test may lock its administrator out of a node."""
    found = {}
    for node in nodes:
        with contextlib.suppress(Unknown, Refused):
            status = node.status(timeout=10)
            found[node] = {
                group["name"]: group | {"is_ready": not group.get("outage") and node.id in group["voters"] and group["leader"] in [it.id for it in nodes]}
                for group in status.get("groups", [])
                if "digests" in group
            }
            redis = status.get("redis") or {}
            for chain in (redis, *redis.get("instances", [])):
                if chain.get("digests") and "placed" in chain:
                    found[node][chain.get("chain", "redis")] = chain | {"voters": chain["placed"], "is_ready": chain.get("state") == "serving"}
    return found


def is_enough(count: int, replica: Any) -> bool:
    return count > max(1, len(replica["voters"]) // 2)


def replicas(nodes: list[Node]) -> dict[str, list[tuple[Node, Any]]]:
    """The replicas that can take part in a comparison, by group. A test may end while others are down."""
    found = defaultdict(list)
    for node, held in statuses(nodes).items():
        for name, it in held.items():
            if it["is_ready"]:
                found[name].append((node, it))
    return {name: members for name, members in found.items() if is_enough(len(members), members[0][1])}


def check_that_all_take_part(nodes: list[Node]) -> None:
    """On a node that has just started or come back, no group knows its leader, and no chain serves."""
    known = statuses(nodes)
    for name in {name for held in known.values() for name in held}:
        # A node that was removed while it was away still counts itself as a voter.
        replica = max((held[name] for held in known.values() if name in held), key=lambda it: it.get("applied", 0))
        voters = {node: held.get(name, {}) for node, held in known.items() if node.id in replica["voters"]}
        able = [node for node, it in voters.items() if not it.get("outage")]
        absent = [node for node in able if not voters[node].get("is_ready")]
        assert not (absent and is_enough(len(able), replica)), f"{absent} cannot compare {name}, although they have no fault"


def wait_for_comparison(nodes: list[Node]) -> None:
    eventually(lambda: check_that_all_take_part(nodes))
    goals = {name: max(it["applied"] for _, it in members) for name, members in replicas(nodes).items()}

    def check() -> None:
        for name, members in replicas(nodes).items():
            for node, it in members:
                compared = it["digests"]["compared"] or 0
                assert compared >= goals.get(name, 0), f"{node} has compared {name} only up to {compared}, not {goals[name]}"

    eventually(check, seconds=PATIENCE_S)
