"""The namespace's page files are damaged, lost, recovered from one survivor, and fill their disk. The client is boto3.

    namespace_pages.py --quorate target/release/quorate [damage] [small_disk]
    namespace_pages.py --quorate target/release/quorate --old "$(.ci/build-commit 3a7083f)"

With `--old`, a build without page files, it tests the conversion of that build's namespace and backup instead. That needs Go.
"""

import argparse
import contextlib
import hashlib
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from botocore.exceptions import BotoCoreError, ClientError
from file_cluster import MIB, Record, namespaces, wait_until
from object_cluster import Voters, size_of

PAGES_LEVEL = 10
# A whole snapshot of these tests' namespaces is many times larger.
CHECKPOINT_BYTES_MAX = 64_000
DISK_BYTES = 48 * MIB
SMALL_LOGS = f"segment_bytes = {MIB}\nlog_reserve_bytes = {MIB // 4}\ndisk_free_bytes_min = {MIB}\nsnapshot_log_bytes = {MIB // 8}"
NOTES = "notes"
OLD_OBJECTS, KILLS = 50_000, 12


def persist(call: Callable[..., Any], **arguments: object) -> Any:
    """Repeats a request while the service is unavailable. Any other error, such as a missing key, is an answer."""

    def attempt() -> Any:
        try:
            return call(Bucket=NOTES, **arguments)
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] not in (500, 503):
                raise
        except BotoCoreError:
            pass
        return None

    return wait_until("an answer", attempt, 120, 0.1)


def for_each(call: Callable[[str], None], keys: Iterable[str]) -> None:
    with ThreadPoolExecutor(16) as threads:
        list(threads.map(call, keys))


class Site(Voters):
    """Takes frequent snapshots. Its objects have much metadata, so that a few of them fill many pages."""

    def __init__(self, binary: str, offset: int = 0, note_bytes: int = 2_000) -> None:
        super().__init__(binary, Path(tempfile.mkdtemp()), offset)
        self.settings = {"": SMALL_LOGS, "files": "reserve_bytes = 0"}
        self.keys: set[str] = set()
        self.note_bytes, self.written = note_bytes, 0

    def metadata(self, key: str) -> dict[str, str]:
        return {"note": hashlib.shake_128(key.encode()).hexdigest(self.note_bytes // 2)}

    def begin(self) -> None:
        self.create()
        persist(self.s3(1).create_bucket)
        self.grow(200)

    def grow(self, count: int) -> None:
        def put(key: str) -> None:
            persist(client.put_object, Key=key, Body=key.encode(), Metadata=self.metadata(key))
            self.keys.add(key)

        client = self.s3(min(self.processes), attempts=1)
        self.written += count
        for_each(put, (f"{number % 7}/{number:06}" for number in range(self.written - count, self.written)))

    def verify(self, *hosts: int) -> None:
        def get(client: Any, key: str) -> None:
            found = persist(client.get_object, Key=key)
            assert (found["Body"].read(), found["Metadata"]) == (key.encode(), self.metadata(key)), key

        for host in hosts:
            client = self.s3(host, attempts=1)
            pages = [persist(client.list_objects_v2, MaxKeys=100)]
            while pages[-1]["IsTruncated"]:
                pages.append(persist(client.list_objects_v2, ContinuationToken=pages[-1]["NextContinuationToken"]))
            listed = [it["Key"] for page in pages for it in page.get("Contents", [])]
            assert listed == sorted(self.keys), f"n{host} differs in {sorted(self.keys ^ set(listed))[:10]}"
            for_each(partial(get, client), self.keys)

    def snapshot_bytes(self, host: int) -> int:
        return size_of(sorted(self.data(host).glob("log/snapshot-5-*.snap"), key=lambda it: int(it.name.split("-")[2]))[-1:])

    def has_checkpoint(self, host: int) -> bool:
        return 0 < self.snapshot_bytes(host) <= CHECKPOINT_BYTES_MAX < size_of(self.page_files(host))

    def wait_for_checkpoints(self) -> None:
        wait_until("a checkpoint on every node", lambda: all(map(self.has_checkpoint, self.processes)), 60)

    def follower(self) -> int:
        return max(set(self.processes) - {self.leader()})

    def flip_bytes(self, host: int) -> None:
        """Damages every sector, because only the node knows which pages are in use."""
        for path in self.page_files(host):
            with contextlib.suppress(FileNotFoundError), path.open("r+b") as file:
                content = bytearray(file.read())
                content[300::512] = bytes(it ^ 4 for it in content[300::512])
                file.seek(0)
                file.write(content)

    def expect_repair(self, host: int) -> str:
        """The replica fails and is never wrong. Afterwards it can start from its own disk again."""
        self.verify(host)
        wait_until(f"the failure of n{host}'s replica", lambda: self.group(host).get("failures"), 60)
        cause = str(self.group(host).get("failure"))
        self.grow(10)
        self.wait_until_well()
        self.wait_for_checkpoints()
        self.kill(host)
        self.start(host)
        self.wait_until_well()
        self.verify(host)
        assert not self.group(host)["failures"], self.group(host)
        return cause


def snapshots_are_checkpoints(site: Site) -> str:
    site.begin()
    site.wait_for_checkpoints()
    return f"{site.snapshot_bytes(1):,} bytes for {size_of(site.page_files(1)):,} bytes of pages"


def flipped_bytes_at_a_follower(site: Site) -> str:
    host = site.follower()
    site.kill(host)
    site.flip_bytes(host)
    site.start(host)
    return site.expect_repair(host)


def flipped_bytes_at_the_leader(site: Site) -> str:
    """The restart empties the caches. A leader that has read all its pages before the damage meets it at its next start."""
    site.restart_all()
    host = site.leader()
    site.flip_bytes(host)
    site.verify(host)
    if site.group(host)["failures"]:
        return f"while it led: {site.expect_repair(host)}"
    site.kill(host)
    site.start(host)
    return f"at its next start: {site.expect_repair(host)}"


def a_deleted_folder(site: Site) -> str:
    host = site.follower()
    site.kill(host)
    shutil.rmtree(site.data(host) / "namespace")
    site.start(host)
    return site.expect_repair(host)


def a_survivor_keeps_all_files(site: Site) -> None:
    """The last files are only in the log. The survivor needs a replica of every chunk."""
    site.grow(5)
    site.wait_until_well()
    site.wait_for_checkpoints()
    site.wait_for_replicas()
    site.kill(1, 2, 3)
    site.run("recover", "--config", site.config(1), "--give-up", f"{site.node_id(2)},{site.node_id(3)}")
    site.start(1)
    site.wait_until_well()
    site.verify(1)
    site.join(4)
    site.wait_until_well()
    site.grow(10)
    site.verify(4)


def growth_is_refused_before_the_disk_is_full(site: Site) -> str:
    for host in (1, 2, 3):
        site.config(host).parent.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "mode=700", "tmpfs", site.config(host).parent], check=True)
    site.begin()
    # `init` writes a segment of the default size, so the disks can shrink only once the log has released it.
    for host in site.hosts:
        while shutil.disk_usage(site.data(host)).used > DISK_BYTES:
            assert site.written * site.note_bytes < DISK_BYTES // 2, "the first segment stays"
            site.grow(100)
        subprocess.run(["mount", "-o", f"remount,size={DISK_BYTES}", site.config(host).parent], check=True)
    try:
        while site.written * site.note_bytes < DISK_BYTES:
            site.grow(200)
    except ClientError as error:
        assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 507 and "namespace_bytes_max" in str(error), error
    else:
        raise AssertionError("nothing was refused")
    assert all(site.status(it)["room"] == "enough" and not site.group(it)["failures"] for it in site.hosts)
    return f"the meter is at {site.meter(1)['used']:,} bytes, and {shutil.disk_usage(site.data(1)).free:,} are free"


def deleting_makes_room_again(site: Site) -> None:
    def grows() -> bool:
        try:
            site.grow(100)
        except ClientError as error:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] == 507, error
            return False
        return True

    # The objects that stay are spread over all page files.
    doomed = sorted(site.keys - set(sorted(site.keys)[::20]))
    for first in range(0, len(doomed), 1000):
        reply = persist(site.s3(2).delete_objects, Delete={"Objects": [{"Key": it} for it in doomed[first:first + 1000]]})
        assert not reply.get("Errors"), reply["Errors"][0]
    site.keys -= set(doomed)
    wait_until("room to grow", grows, 60, 0.5)
    site.verify(3)
    assert not any(site.group(it)["failures"] for it in site.hosts)


def verify_old_objects(site: Site) -> None:
    for host in site.hosts:
        site.verify(host)
        site.load("list", OLD_OBJECTS, hosts=[host])
    site.load("get", OLD_OBJECTS)


def an_old_backup_opens_whole(new: str, site: Site) -> None:
    site.begin()
    site.load("put", OLD_OBJECTS)
    site.back_up(site.dir / "backups")
    with Site(new, offset=40) as restored:
        restored.keys = site.keys
        restored.restore(site.dir / "backups")
        restored.wait_for_checkpoints()
        restored.restart_all()
        restored.wait_until_well()
        verify_old_objects(restored)


def snapshots_stay_whole_beside_an_old_node(new: str, site: Site) -> None:
    def has_new_snapshots() -> bool:
        site.load("put", OLD_OBJECTS, "-sample", 5_000)
        return all((site.group(it)["snapshot"] or 0) > upgraded_at for it in (1, 2))

    site.binary = new
    for host in (1, 2):
        site.kill(host)
        site.start(host)
        site.wait_until_well()
    upgraded_at = site.group(1)["last"]
    wait_until("snapshots by the new build", has_new_snapshots, 300)
    for host in (1, 2):
        assert site.status(host)["cluster_level"] < PAGES_LEVEL and site.snapshot_bytes(host) > CHECKPOINT_BYTES_MAX
    verify_old_objects(site)


def kills_during_the_conversion_lose_nothing(site: Site) -> str:
    """Each round ends soon after a node has written pages, and later than the round before."""

    def has_written_since(moment: float) -> bool:
        site.check_processes()
        with contextlib.suppress(FileNotFoundError):
            return time.time() > moment + 3 or any(it.stat().st_mtime > moment for host in site.hosts for it in site.page_files(host))
        return False

    site.kill(3)
    site.start(3)
    wait_until("the new level", lambda: site.status(1)["cluster_level"] >= PAGES_LEVEL, 120, 0.01)
    early = 0
    for number in range(KILLS):
        site.kill(*site.hosts)
        early += not all(map(site.has_checkpoint, site.hosts))
        site.start(*site.hosts)
        wait_until("a write of pages", partial(has_written_since, time.time()), 60, 0.002)
        time.sleep(random.uniform(0, 0.001 * 2**number))
    site.wait_until_well()
    site.grow(10)
    site.wait_for_checkpoints()
    assert not any(site.group(it)["failures"] for it in site.hosts)
    site.restart_all()
    site.wait_until_well()
    verify_old_objects(site)
    return f"{early} of {KILLS} kills came before all nodes had a checkpoint"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    parser.add_argument("--old", metavar="BINARY")
    parser.add_argument("parts", nargs="*", default=["damage", "small_disk"])
    options, record = parser.parse_args(), Record()
    new = str(Path(options.quorate).resolve())
    namespaces.enter()

    def run(site: Site, *steps: Callable[[Site], str | None]) -> None:
        """Each step builds on the one before."""
        failed = len(record.failed)
        with site:
            for step in steps:
                record.case(getattr(step, "func", step).__name__.replace("_", " "), step, site)
                if len(record.failed) > failed:
                    site.print_logs()
                    return

    if options.old:
        run(Site(options.old), partial(an_old_backup_opens_whole, new), partial(snapshots_stay_whole_beside_an_old_node, new),
            kills_during_the_conversion_lose_nothing)
        return int(record.close())
    if "damage" in options.parts:
        run(Site(new), snapshots_are_checkpoints, flipped_bytes_at_a_follower, flipped_bytes_at_the_leader, a_deleted_folder, a_survivor_keeps_all_files)
    if "small_disk" in options.parts:
        run(Site(new, offset=40, note_bytes=7_500), growth_is_refused_before_the_disk_is_full, deleting_makes_room_again)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
