"""Chunks on disks that rot, fill up and fail, and the order of syncs and acknowledgements (GFS-1, GFS-3, GFS-4).

    disks.py --quorate target/release/quorate

It runs in namespaces of its own, where it mounts small file systems. It needs `unshare` and `strace`.
"""

import re
import subprocess
from functools import partial
from pathlib import Path

from file_cluster import MIB, UNKNOWN, FileNodes, Refused, namespaces, refused, require, run_cases, wait_until
from workload import content

HEADER_BYTES = 8192


def flip(path: Path, position: int) -> None:
    with path.open("r+b") as file:
        file.seek(position)
        (byte,) = file.read(1)
        file.seek(position)
        file.write(bytes([byte ^ 4]))


def is_replaced(path: Path, inode: int, data: bytes) -> bool:
    try:
        return path.stat().st_ino != inode and path.read_bytes()[HEADER_BYTES:] == data
    except FileNotFoundError:
        return False


def flipped_bits(binary: str) -> None:
    """a flipped bit is found, never served, and repaired"""
    # The magic, the chunk id, unused bytes, both tail slots, a checksum; the first, a middle and the last byte of data.
    positions = [0, 19, 100, 515, 1030, 4100, 8000, HEADER_BYTES, MIB // 2, HEADER_BYTES + MIB - 1]
    with FileNodes(binary, files=f"chunk_bytes = {MIB}\nscrub_pause_ms = 1000\nscrub_bytes_per_second = {64 * MIB}") as nodes:
        nodes.start_all()
        nodes.wait_healthy()
        data = content("rot", len(positions) * MIB)
        nodes.client().put("/file", data)
        for node, is_read in [(1, True), (2, False)]:
            repairs = []
            for path, position in zip(nodes.chunk_files(node), positions, strict=True):
                repairs.append((position, partial(is_replaced, path, path.stat().st_ino, path.read_bytes()[HEADER_BYTES:])))
                flip(path, position)
            assert not is_read or nodes.client(node).get("/file") == data
            for position, is_repaired in repairs:
                wait_until(f"the repair of byte {position} on n{node}", is_repaired, 120)
        for node in nodes.ids:
            flip(nodes.chunk_files(node)[4], MIB // 2)
        try:
            assert nodes.client().get("/file") == data, "damaged bytes were served"
        except (*UNKNOWN, Refused):
            wait_until("the file in fsck's list", lambda: nodes.client().ask("FSCK")["missing"] == 1)


def mount(path: Path, options: str) -> None:
    path.mkdir(exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "tmpfs", path], check=True)


def disks_of(nodes: FileNodes, node: int) -> list[dict[str, int]]:
    return next(list(server["disks"]) for server in nodes.client().ask("GETHEALTH")["servers"] if server["node"] == node)


def full_disks(binary: str) -> None:
    """full disks refuse clearly and keep the old content"""
    with FileNodes(binary, files=f'directories = ["disk{{i}}"]\nchunk_bytes = {4 * MIB}\nreserve_bytes = 0') as nodes:
        disks = [Path(nodes.dir, f"disk{node}") for node in nodes.ids]
        for disk in disks:
            mount(disk, "size=24m")
        nodes.start_all()
        nodes.wait_healthy()
        client, new = nodes.client(), content("new", 40 * MIB)
        client.put("/file", b"old")
        with refused("no space left"):
            client.put("/file", new)
        assert nodes.client().get("/file") == b"old"
        for disk in disks:
            mount(disk, "remount,size=200m")
        wait_until("free space", lambda: all(disks_of(nodes, node)[0]["free"] > 100 * MIB for node in nodes.ids))
        nodes.client().put("/file", new)
        assert nodes.client(2).get("/file") == new


def failed_disk(binary: str) -> None:
    """a failed disk's chunks are copied to the other"""
    with FileNodes(binary, files=f'directories = ["a{{i}}", "b{{i}}"]\nchunk_bytes = {MIB}\nreserve_bytes = 0') as nodes:
        nodes.start_all()
        nodes.wait_healthy()
        data, failing, other = content("disk", 8 * MIB), Path(nodes.dir, "a1"), Path(nodes.dir, "b1")
        nodes.client().put("/before", data)
        stored = {path.name for path in failing.glob("*.chunk")}
        assert stored and any(other.glob("*.chunk")), "both disks are used"
        mount(failing, "ro")
        nodes.client().put("/after", data)
        assert nodes.client().get("/before") == nodes.client().get("/after") == data
        wait_until("the failure in the health report", lambda: disks_of(nodes, 1)[0]["failed"])
        assert "has a failed disk" in nodes.quorate("status", "--servers", nodes.admin(1), expect=(0, 1))
        wait_until("new replicas", lambda: stored <= {path.name for path in other.iterdir()}, 120)
        nodes.kill(1)
        nodes.start_all([1])
        assert nodes.client(1).get("/before") == data, "a node starts with a broken disk"


def traced_syncs(binary: str) -> str:
    """every replica syncs before the acknowledgement"""
    require("strace")
    with FileNodes(binary) as nodes:
        # Slow syncs make a missing wait visible.
        calls = ["-e", "trace=pwrite64,fdatasync,fsync,write,writev,sendto", "-e", "inject=fdatasync,fsync:delay_enter=20000"]
        nodes.wraps = {node: ["strace", "-D", "-ff", "-ttt", "-T", "-y", *calls, "-o", f"{nodes.dir}/trace{node}"] for node in nodes.ids}
        nodes.start_all()
        nodes.wait_healthy()
        sizes = [100, 100, 3 * MIB, 100]
        for size in sizes:
            nodes.client(1).put("/file", content(size, size))

        def spans(node: int, call: str) -> list[tuple[float, float]]:
            trace = "".join(path.read_text() for path in Path(nodes.dir).glob(f"trace{node}.*"))
            return sorted((float(start), float(start) + float(took)) for start, took in re.findall(rf"(?m)^(\S+) {call}.* <([\d.]+)>$", trace))

        wait_until("all replies in the trace", lambda: len(spans(1, ".*HTTP/1.1 201")) == len(sizes))
        replies = [start for start, _ in spans(1, ".*HTTP/1.1 201")]
        for previous, reply in zip([0, *replies], replies):
            durable = 0.0
            for node in nodes.ids:
                written = max(end for start, end in spans(node, r"pwrite64\(\S+\.chunk>") if previous < start < reply)
                durable = max(durable, min(end for start, end in spans(node, r"fdatasync\(\S+\.chunk>") if written <= start))
                for created, _ in spans(node, 'pwrite64.*"QRTCHUNK'):
                    assert reply < created or any(created < end < reply for _, end in spans(node, r"fsync\(\S+/chunks>")), "no sync of the directory"
            logged = [node for node in nodes.ids if any(durable < start and end < reply for start, end in spans(node, r"fdatasync\(\S+\.log>"))]
            assert len(logged) >= 2, "the order must be: chunks synced, log synced on a majority, reply"
    return f"{len(sizes)} files: 3 chunk syncs, then a majority's log syncs, then 201"


namespaces.enter()
run_cases(__doc__, traced_syncs, flipped_bits, full_disks, failed_disk)
