"""Chooses the node that leads or is asked, and compares the voters."""

from collections.abc import Iterable

from tests.harness import Node, Nodes, User, eventually, wait_until


def admin_at(node: Node) -> User:
    """The administrator, with a shell that names the cluster by this node's address."""
    admin, files = node.cluster.admin, {"CA": "ca.pem", "CERTIFICATE": "user.pem", "KEY": "user.key"}
    return admin.but(variables={"QUORATE_CLUSTER": node.address("admin")} | {f"QUORATE_ADMIN_{name}": f"{admin.folder}/{it}" for name, it in files.items()})


def lead(node: Node) -> None:
    """Makes the node the leader of every group."""
    wait_until(f"the lead of {node}", lambda: "leads every group" in node.cluster.admin.request("POST", f"/lead/{node.id}", at=node).text)


def leader_among(nodes: Iterable[Node]) -> Node:
    """Unlike `cluster.leader()`, this also asks nodes that have a fault."""
    return wait_until("a leader", lambda: next((node for node in nodes if node.groups()["coordination"]["role"] == "leader"), None))


def follower(cluster: Nodes) -> Node:
    return cluster.others(cluster.leader())[0]


def wait_for_same_znodes(cluster: Nodes) -> None:
    """Unlike the comparison at a test's end, this requires every voter to catch up."""

    def check() -> None:
        states = [(it.get("applied"), it.get("digest")) for it in cluster.status()["nodes"]]
        assert None not in states[0] and states == states[:1] * len(cluster.voters), states

    eventually(check)
