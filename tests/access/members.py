"""The first bytes of the protocol between nodes."""

import json
import struct
from typing import Any

from tests.harness import Node, User

from .authority import Pair
from .probes import ask

PLAIN, WITH_SECRET, OF_A_WORKER = 1, 2, 0xFF010001
ADMITTED, REJECTED = b"\0", b"\3"


def identity(node: Node) -> Any:
    return json.loads((node.data_dir / "identity.json").read_text())


def hello(version: int, sender: Node, **changes: int) -> bytes:
    """A greeting to node 1."""
    own = identity(sender) | changes
    return b"QRTM" + struct.pack(">IQQQQ", version, own["cluster"], own["node"], own["incarnation"], 1)


def link(first: Node, certificate: Pair, id: int) -> tuple[Any, bytes]:
    """Opens a worker's link to node 1, and returns it with the answer."""
    connection = User(ca=first.dir / "tls/members-ca.pem", certificate=certificate).socket("member", first)
    return connection, ask(connection, hello(OF_A_WORKER, first, node=id, incarnation=1))
