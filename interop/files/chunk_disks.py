"""Disks that are unmounted, replaced or hang, and the scrub across restarts and under writes (GFS-3, GFS-4).

    chunk_disks.py --quorate target/release/quorate

It runs in namespaces of its own, where it mounts directories. It needs `unshare` and `cc`.
"""

import subprocess
import time
from pathlib import Path

from file_cluster import MIB, FileNodes, namespaces, require, run_cases, wait_until
from hanging_disk import hanging_syncs
from workload import content


def wait_strict(nodes: FileNodes, code: int, words: str = "") -> None:
    """Waits until `quorate status --strict` ends with this code, and prints these words."""
    command = [nodes.binary, "status", "--strict", "--servers", nodes.admin(1)]

    def holds() -> bool:
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        return done.returncode == code and words in done.stdout

    wait_until(f"a strict status with code {code} and `{words}`", holds, 120, 0.5)


def bind(disk: Path, mount_point: Path) -> None:
    for path in (disk, mount_point):
        path.mkdir(exist_ok=True)
    subprocess.run(["mount", "--bind", disk, mount_point], check=True)


def unmount(mount_point: Path) -> None:
    subprocess.run(["umount", "--lazy", mount_point], check=True)


def unmounted_disk(binary: str) -> None:
    """an unmounted disk counts as failed until it returns or is replaced"""
    with FileNodes(binary, files=f'directories = ["mnt{{i}}"]\nchunk_bytes = {MIB}\nreserve_bytes = 0') as nodes:
        mount_point, old, new = (Path(nodes.dir, name) for name in ("mnt3", "old", "new"))
        bind(old, mount_point)
        nodes.start_all()
        nodes.wait_healthy()
        data = content("mounted", 2 * MIB)
        nodes.client().put("/before", data)
        wait_until("the list of disks", Path(nodes.directory(3), "chunk-disks.json").exists)

        nodes.stop(3)
        unmount(mount_point)
        nodes.start_all([3])
        wait_strict(nodes, 1, f"{mount_point} has failed: its directory is missing or empty")
        assert nodes.metric(3, "quorate_fs_failed_disks") == 1 and f"{mount_point}/use-this-disk" in nodes.log(3)
        nodes.client(3).put("/after", data)
        assert nodes.client(3).get("/before") == data and not any(mount_point.iterdir())

        bind(old, mount_point)
        nodes.wait_healthy()
        wait_strict(nodes, 0)

        unmount(mount_point)
        nodes.client(3).put("/meanwhile", data)
        wait_strict(nodes, 1, f"{mount_point} has failed")
        assert not any(mount_point.iterdir()), "a running node notices the unmount"

        bind(new, mount_point)
        (mount_point / "use-this-disk").touch()
        nodes.wait_healthy()
        wait_strict(nodes, 0)
        assert len(list(new.glob("*.chunk"))) >= 6 and not (new / "use-this-disk").exists()
        assert nodes.metric(3, "quorate_fs_damaged_replicas_total") == 0
        unmount(mount_point)


def unmounted_log(binary: str) -> None:
    """a node does not start without its log, or without a subdirectory's own file system"""
    with FileNodes(binary, masters=1) as nodes:
        home = Path(nodes.directory(1))
        bind(Path(nodes.dir, "disk"), home / "log")
        (home / "guests").mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", home / "guests"], check=True)
        nodes.start_all()
        nodes.client().put("/file", b"kept")
        wait_until("the list of parts", (home / "parts.json").exists)
        nodes.stop(1)
        for part, words in [("guests", "a file system of its own"), ("log", "has written a log there")]:
            unmount(home / part)
            assert words in nodes.quorate("serve", "--config", nodes.config(1), expect=(74,))
            assert not any((home / part).iterdir())
        bind(Path(nodes.dir, "disk"), home / "log")
        (home / "parts.json").unlink()
        nodes.start_all()
        assert nodes.client().get("/file") == b"kept"
        nodes.stop(1)
        unmount(home / "log")


def hanging_disk(binary: str) -> None:
    """writes avoid a hanging disk until it recovers"""
    require("cc")
    with FileNodes(binary, files='directories = ["disk{i}"]\nreserve_bytes = 0\ndead_after_ms = 600000') as nodes:
        disk = Path(nodes.dir, "disk1")
        nodes.environments[1] = {"LD_PRELOAD": str(hanging_syncs(Path(nodes.dir)))}
        nodes.start_all()
        nodes.wait_healthy()
        data = content("hang", 300_000)
        nodes.client().put("/before", data)
        (disk / "hang").touch()
        nodes.client(2).put("/first", data)
        wait_strict(nodes, 1, f"{disk} hangs")

        # A primary forgets a slow replica after 5 s, so only the hanging node's reports can keep these writes away.
        stored, replaced = set(disk.glob("*.chunk")), [nodes.metric(node, "quorate_fs_replaced_chains_total") for node in nodes.ids]
        for _ in range(14):
            for node in nodes.ids:
                nodes.client(node).put(f"/at{node}", data)
                assert nodes.client(node).get("/before") == data
            time.sleep(0.5)
        assert set(disk.glob("*.chunk")) <= stored and nodes.metric(1, "quorate_fs_hanging_disks") == 1
        assert [nodes.metric(node, "quorate_fs_replaced_chains_total") for node in nodes.ids] == replaced

        (disk / "hang").unlink()
        nodes.wait_healthy()
        wait_strict(nodes, 0)


def damage(chunk: Path) -> None:
    with chunk.open("r+b") as file:
        file.seek(100_000)
        file.write(b"damage")


def scrub_across_restarts(binary: str) -> None:
    """the scrub reaches the newest chunk although no run is long enough for a pass"""
    with FileNodes(binary, masters=1, files=f"chunk_bytes = {MIB}\nscrub_bytes_per_second = {2 * MIB}") as nodes:
        nodes.start_all()
        nodes.client().put("/file", content("scrub", 12 * MIB))
        nodes.stop(1)
        damage(nodes.chunk_files(1)[-1])

        def is_found() -> bool:
            return nodes.metric(1, "quorate_fs_damaged_replicas_total") > 0

        for _ in range(6):
            nodes.start_all()
            wait_until("a third of a pass", lambda: is_found() or nodes.metric(1, "quorate_fs_scrubbed_bytes_total") >= 4 * MIB)
            if is_found():
                assert "Scrub: " in nodes.quorate("status", "--servers", nodes.admin(1), expect=(0, 1))
                return
            nodes.stop(1)
        raise AssertionError("the damage was not found")


def scrub_under_writes(binary: str) -> None:
    """the scrub returns to an old chunk while new ones appear faster than it reads"""
    with FileNodes(binary, masters=1, files=f"scrub_pause_ms = 1000\nscrub_bytes_per_second = {MIB}") as nodes:
        nodes.start_all()
        nodes.client().put("/old", content("old", MIB))
        (old,) = nodes.chunk_files(1)
        for count in range(150):
            nodes.client().put("/new", bytes(MIB))
            if count == 4:
                damage(old)
            if nodes.metric(1, "quorate_fs_damaged_replicas_total"):
                assert nodes.metric(1, "quorate_fs_scrub_passes_total") > 0
                return
            time.sleep(0.5)
        raise AssertionError("the damage was not found")


namespaces.enter()
run_cases(__doc__, unmounted_disk, unmounted_log, hanging_disk, scrub_across_restarts, scrub_under_writes)
