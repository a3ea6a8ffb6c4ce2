"""Changes a snapshot so that no checksum shows it. docs/internals/storage.md has the format."""

import struct
from pathlib import Path

from tests.harness import Node


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (0x82F63B78 if crc & 1 else 0)
    return crc ^ 0xFFFFFFFF


def take_snapshots(node: Node) -> None:
    """A backup makes the node that is asked take snapshots."""
    node.cluster.admin.through(node).quorate("backup --to backup --unencrypted-secrets --allow-incomplete")


def falsify(snapshot: Path, old: str | bytes, new: str | bytes) -> bool:
    """Replaces a value by one of the same length, and corrects the checksums. Returns whether the file had the value."""
    old_bytes, new_bytes = (it.encode() if isinstance(it, str) else it for it in (old, new))
    assert len(old_bytes) == len(new_bytes)
    if old_bytes not in (before := snapshot.read_bytes()):
        return False
    data = bytearray(before.replace(old_bytes, new_bytes))
    at = 48 + struct.unpack_from(">I", data, 40)[0]
    while length := struct.unpack_from(">I", data, at)[0]:
        struct.pack_into(">I", data, at + 4, crc32c(bytes(data[at + 8 : at + 8 + length])))
        at += 8 + length
    snapshot.write_bytes(data)
    return True
