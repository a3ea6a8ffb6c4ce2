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


def replicas(nodes: list[Node]) -> dict[str, list[tuple[Node, Any]]]:
    """The replicas that can take part in a comparison, by group. A test may end while others are down, or lock its administrator out."""
    found = defaultdict(list)
    for node in nodes:
        with contextlib.suppress(Unknown, Refused):
            status = node.status(timeout=10)
            for group in status.get("groups", []):
                if "digests" in group and not group.get("outage") and node.id in group["voters"] and group["leader"] in [it.id for it in nodes]:
                    found[group["name"]].append((node, group))
            redis = status.get("redis") or {}
            for chain in (redis, *redis.get("instances", [])):
                if chain.get("state") == "serving" and chain.get("digests") and "placed" in chain:
                    found[chain.get("chain", "redis")].append((node, chain | {"voters": chain["placed"]}))
    return {name: members for name, members in found.items() if len(members) > max(1, len(members[0][1]["voters"]) // 2)}


def wait_for_comparison(nodes: list[Node]) -> None:
    goals = {name: min(it["applied"] for _, it in members) for name, members in replicas(nodes).items()}

    def check() -> None:
        for name, members in replicas(nodes).items():
            for node, it in members:
                compared = it["digests"]["compared"] or 0
                assert compared >= goals.get(name, 0), f"{node} has compared {name} only up to {compared}, not {goals[name]}"

    eventually(check, seconds=PATIENCE_S)
