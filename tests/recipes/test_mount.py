"""Changes in the mounted directory reach the cluster, and the cluster's files appear in it."""

import hashlib
import os
import shutil
from pathlib import Path

import pytest

from tests.harness import faults, tools

MOUNT = Path("/mnt/documents")
READY = f"mountpoint {MOUNT}"


class Fuse(tools.Tool):
    def lack(self):
        try:
            os.close(os.open("/dev/fuse", os.O_RDWR))
        except OSError:
            return "fuse"
        return None


def wait_for_upload(recipe, name, content):
    digest = hashlib.sha256(content).hexdigest()
    script = f"quorate fs cat '/documents/{name}' | sha256sum"
    recipe.wait_until(f"the upload of {name}", lambda: digest in recipe.cluster.admin.run(script).stdout)


@pytest.mark.long
@pytest.mark.needs(tools.REAL_ROOT, Fuse(), tools.Script("tests/recipes/setup mount", base=("apt-get",)))
@pytest.mark.parametrize("fault", [faults.cut, faults.killed])
def test_a_second_mount_shows_every_change(recipe, fault):
    recipe.add_user("documents", "/etc/rclone/quorate")
    recipe.write_file("/etc/rclone/rclone.conf")
    scan = os.urandom(3 << 20)
    with recipe.serving(recipe.block("mount"), READY):
        (MOUNT / "inbox").mkdir()
        files = {"inbox/first scan.bin": scan, "notes.txt": b"one\n", "draft.txt": b"unwanted\n"}
        for name, content in files.items():
            (MOUNT / name).write_bytes(content)
        for name, content in files.items():
            wait_for_upload(recipe, name, content)

        recipe.lose_leader(fault)
        recipe.run(f"cd {MOUNT}; mv inbox archive; rm draft.txt; echo two >>notes.txt")
        wait_for_upload(recipe, "notes.txt", b"one\ntwo\n")
        recipe.cluster.admin.shell("echo hello | quorate fs put - /documents/outside.txt")
        recipe.wait_until("a file of another client", (MOUNT / "outside.txt").exists)

    shutil.rmtree(recipe.home / ".cache" / "rclone")
    with recipe.serving(recipe.block("mount"), READY):
        found = {str(path.relative_to(MOUNT)): path.read_bytes() for path in MOUNT.rglob("*") if path.is_file()}
        assert found == {"archive/first scan.bin": scan, "notes.txt": b"one\ntwo\n", "outside.txt": b"hello\n"}, sorted(found)
