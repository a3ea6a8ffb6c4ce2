"""A cluster from `quorate init` backs up to a second Quorate and to MinIO, as a user with only the grant `backup`.

    s3_repository.py --quorate target/release/quorate [WORD...]     only the cases whose names have one of the words
"""

import argparse
import contextlib
import glob
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from backup_cluster import MIB, Record, wait_until
from s3_targets import BUCKET, Target, minio, second_quorate

# isort: split
import namespaces
from cluster import Missing
from secure_cluster import ADMIN, HOST, Clients, Proof


class Site(Clients):
    """One node from `quorate init`."""

    def put(self, path: str, size: int) -> bytes:
        content = os.urandom(size)
        (self.dir / "upload").write_bytes(content)
        self.quorate("fs", "put", "--force", "upload", path)
        return content

    def get(self, path: str) -> bytes:
        self.shell(self.admin, f"quorate fs cat {path} >download")
        return (self.dir / "download").read_bytes()

    def is_healthy(self, offset: int) -> bool:
        with contextlib.suppress(OSError):
            return self.request(Proof(), ADMIN + offset, "GET", "/health")[0] == 200
        return False


@contextlib.contextmanager
def new_site(binary: str, offset: int, *options: str, variables: dict[str, str] | None = None) -> Iterator[Site]:
    site = Site(binary)
    command = [binary, "init", "--voters", "1", "--dir", str(site.dir / "n1"), "--advertise", HOST, "--port-offset", str(offset), *options]
    with (site.dir / "log").open("wb") as log:
        node = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | (variables or {}))
    try:
        wait_until("the node", lambda: node.poll() is not None or site.is_healthy(offset), 120, 0.2)
        assert node.poll() is None, (site.dir / "log").read_text()
        yield site
    finally:
        node.kill()
        node.wait()


class Repository:
    def __init__(self, site: Site, target: Target, name: str) -> None:
        self.site = site
        self.target = target
        self.prefix = f"site é+1/{name}"
        self.address = f"s3://{BUCKET}/{self.prefix}"
        self.password = ["--password-file", str(site.dir / "password")]

    def start(self, *words: object, at: str | Path = "", **variables: str) -> subprocess.Popen[str]:
        command = [self.site.binary, *map(str, words), "--repository", str(at or self.address), "--json", *self.password]
        return subprocess.Popen(command, env=os.environ | self.target.variables | variables, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def run(self, *words: object, status: int = 0, at: str | Path = "", **variables: str) -> Any:
        return finish(self.start(*words, at=at, **variables), status)

    def backup(self) -> list[object]:
        return ["backup", "--cluster", self.site.dir / "nightly"]

    def keys(self, folder: str) -> list[str]:
        return self.target.keys(f"{self.prefix}/{folder}")

    def restored(self, path: str, at: str | Path = "") -> bytes:
        copy = f"/restored-{os.urandom(4).hex()}"
        self.run("restore", "--cluster", self.site.admin, "--path", path, "--as", copy, at=at)
        content = self.site.get(copy)
        self.site.quorate("fs", "rm", "--skip-trash", copy)
        return content

    def paused_backup(self) -> subprocess.Popen[str]:
        """Returns a backup that has been stopped after its first piece, before it writes a journal."""
        before = len(self.keys("pieces/"))
        backup = self.start(*self.backup(), "--limit-rate", "4M")
        wait_until("a new piece", lambda: len(self.keys("pieces/")) > before, 120)
        backup.send_signal(signal.SIGSTOP)
        return backup


def finish(process: subprocess.Popen[str], status: int = 0) -> Any:
    """The command's JSON, or else its error."""
    output, errors = process.communicate(timeout=400)
    assert process.returncode == status, (process.args, process.returncode, output, errors)
    return json.loads(output) if output else errors


def backups_are_listed_pruned_verified_and_restored(site: Site, repository: Repository) -> None:
    site.put("/data/changing", 5 * MIB)
    first = repository.run(*repository.backup())["id"]
    content = site.put("/data/changing", 2 * MIB)
    site.quorate("kv", "put", "greeting", "hello")
    second = repository.run(*repository.backup())
    assert second["read_bytes"] < 3 * MIB
    assert [it["id"] for it in repository.run("backup", "list")] == [first, second["id"]]
    for words, size in [(["--backup", first[:6]], 5 * MIB), ([], 2 * MIB)]:
        assert [(it["path"], it["bytes"], it["is_whole"]) for it in repository.run("backup", "ls", "/data", *words)] == [("/data/changing", size, True)]
    assert ["/data/changing" in [it["path"] for it in repository.run("backup", "ls", *words)] for words in ([], ["-R"])] == [False, True]
    assert "not in backup" in repository.run("backup", "ls", "/absent", status=65)
    planned = repository.run("backup", "prune", "--keep-last", 1, "--dry-run")
    assert repository.run("backup", "prune", "--keep-last", 1) == planned
    assert planned["removed"] == [first] and planned["freed_bytes"] > 5 * MIB
    assert repository.run("backup", "verify")["whole"] == [second["id"]]
    assert repository.keys("running/") + repository.keys("notices/") == []
    with new_site(site.binary, 2000, "--from", repository.address, *repository.password, variables=repository.target.variables) as new:
        repository.run("restore", "--cluster", new.admin, "--finish")
        assert new.get("/data/changing") == content
        assert "hello" in new.quorate("kv", "get", "greeting")


def backups_that_create_a_repository_at_once_share_its_key(_site: Site, repository: Repository) -> None:
    backups = [repository.start(*repository.backup()) for _ in range(3)]
    ids = sorted(finish(it)["id"] for it in backups)
    assert repository.run("backup", "verify")["whole"] == ids


def a_backup_and_a_restore_outlast_the_server(site: Site, repository: Repository) -> None:
    def outlast(command: subprocess.Popen[str]) -> None:
        repository.target.server.stop_all()
        command.send_signal(signal.SIGCONT)
        assert command.stderr and "trying again" in command.stderr.readline()
        repository.target.server.start_all()
        finish(command)

    content = site.put("/data/changing", 12 * MIB)
    outlast(repository.paused_backup())
    restore = repository.start("restore", "--cluster", site.admin, "--path", "/data/changing", "--as", "/outlasted")
    restore.send_signal(signal.SIGSTOP)
    outlast(restore)
    assert site.get("/outlasted") == content
    site.quorate("fs", "rm", "--skip-trash", "/outlasted")


def prunes_spare_a_stalled_backup(site: Site, repository: Repository) -> None:
    repository.run(*repository.backup())
    content = site.put("/data/changing", 8 * MIB)
    backup = repository.paused_backup()
    prunes = [repository.start("backup", "prune", "--keep-last", 1) for _ in range(2)]
    assert [finish(it)["is_postponed"] for it in prunes] == [True, True]
    backup.send_signal(signal.SIGCONT)
    latest = finish(backup)["id"]
    prunes = [repository.start("backup", "prune", "--keep-last", 1) for _ in range(2)]
    assert [finish(it)["kept"] for it in prunes] == [[latest], [latest]]
    assert repository.restored("/data/changing") == content


def a_backup_that_was_taken_for_crashed_is_not_listed(site: Site, repository: Repository) -> None:
    """Deleting the announcement stands for the 30 minutes in which it expires."""
    earlier = repository.run(*repository.backup())["id"]
    content = site.put("/data/changing", 8 * MIB)
    backup = repository.paused_backup()
    [announcement] = repository.keys("running/")
    repository.target.client().delete_object(Bucket=BUCKET, Key=announcement)
    assert repository.run("backup", "prune", "--keep-last", 1)["freed_bytes"] > 0
    backup.send_signal(signal.SIGCONT)
    assert "taken it for a crashed one" in finish(backup, 1)
    assert repository.run("backup", "verify")["whole"] == [earlier]
    repository.run(*repository.backup())
    repository.run("backup", "prune", "--keep-last", 1)
    assert len(repository.keys("backups/")) == 3
    assert repository.restored("/data/changing") == content


def damage_is_named_and_the_next_backup_repairs_it(site: Site, repository: Repository) -> None:
    site.put("/data/changing", 3 * MIB)
    first = repository.run(*repository.backup())["id"]
    s3 = repository.target.client()
    largest = max(s3.list_objects_v2(Bucket=BUCKET, Prefix=f"{repository.prefix}/pieces/")["Contents"], key=lambda it: it["Size"])["Key"]
    s3.put_object(Bucket=BUCKET, Key=largest, Body=b"garbled")
    found = repository.run("backup", "verify", status=1)
    assert (found["lost"], found["bad_files"]) == ({first: ["/data/changing"]}, [f"s3://{BUCKET}/{largest}: it is damaged"])
    repository.run(*repository.backup())
    assert len(repository.run("backup", "verify")["whole"]) == 2


def a_listing_of_several_pages_is_read_to_its_end(_site: Site, repository: Repository) -> None:
    only = repository.run(*repository.backup())["id"]
    s3 = repository.target.client()
    for number in range(1_010):
        s3.put_object(Bucket=BUCKET, Key=f"{repository.prefix}/backups/-{number}")
    assert [it["id"] for it in repository.run("backup", "list")] == [only]


def a_copy_in_the_other_kind_of_store_is_only_read(site: Site, repository: Repository) -> None:
    content = site.put("/data/changing", MIB)
    s3 = repository.target.client()
    directory = site.dir / f"directory-{os.urandom(4).hex()}"
    repository.run(*repository.backup(), at=directory)
    for file in filter(Path.is_file, directory.rglob("*")):
        s3.put_object(Bucket=BUCKET, Key=f"{repository.prefix}-uploaded/{file.relative_to(directory)}", Body=file.read_bytes())
    repository.run(*repository.backup())
    downloaded = directory.with_suffix(".downloaded")
    for key in repository.keys(""):
        file = downloaded / key.removeprefix(f"{repository.prefix}/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(s3.get_object(Bucket=BUCKET, Key=key)["Body"].read())
    for copy in (f"{repository.address}-uploaded", str(downloaded)):
        assert repository.restored("/data/changing", at=copy) == content
        assert "can only be read" in repository.run("backup", "prune", "--keep-last", 1, at=copy, status=74)


def mistakes_are_explained(site: Site, repository: Repository) -> None:
    url = repository.target.variables["AWS_ENDPOINT_URL"]
    repository.run(*repository.backup())
    mistakes = [
        ({"AWS_ENDPOINT_URL": ""}, 78, "AWS_ENDPOINT_URL is not set"),
        ({"AWS_ENDPOINT_URL": "127.0.0.1:9000"}, 78, "not a URL"),
        ({"AWS_ENDPOINT_URL": "http://127.0.0.1:9"}, 69, "Connection refused"),
        ({"AWS_SECRET_ACCESS_KEY": ""}, 78, "AWS_SECRET_ACCESS_KEY is not set"),
        ({"AWS_ACCESS_KEY_ID": "unknown"}, 78, "check AWS_ACCESS_KEY_ID"),
        ({"AWS_SECRET_ACCESS_KEY": "wrong"}, 78, "check AWS_SECRET_ACCESS_KEY"),
        ({"at": "s3://missing/a"}, 78, "create the bucket missing"),
        ({"at": "s3://"}, 78, "a bucket's name"),
        ({"at": f"s3://{BUCKET}"}, 74, "neither empty nor a repository"),
        ({"AWS_ENDPOINT_URL": url.replace("https", "http") if "https" in url else url.replace("http", "https")}, 78, "check the scheme"),
    ]
    if "https" in url:
        mistakes += [
            ({"AWS_CA_BUNDLE": str(site.admin / "ca.pem")}, 78, "set AWS_CA_BUNDLE"),
            ({"AWS_CA_BUNDLE": str(site.dir / "password")}, 78, "holds no certificate"),
            ({"at": "s3://forbidden/a"}, 78, "let the key list, read, write and delete"),
        ]
    for change, status, expected in mistakes:
        message = repository.run(*repository.backup(), status=status, **change)
        assert expected in message and "X-Amz-Signature" not in message, (change, message)


def a_wrong_clock_is_named(_site: Site, repository: Repository) -> None:
    libraries = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    if not libraries:
        raise Missing("libfaketime")
    repository.run(*repository.backup())
    repository.run("backup", "list", LD_PRELOAD=libraries[0], FAKETIME="+5m")
    for offset in ("+2h", "-2h"):
        assert "clock" in repository.run("backup", "list", status=78, LD_PRELOAD=libraries[0], FAKETIME=offset)


CASES: list[Callable[[Site, Repository], None]] = [
    backups_are_listed_pruned_verified_and_restored, backups_that_create_a_repository_at_once_share_its_key, a_backup_and_a_restore_outlast_the_server,
    prunes_spare_a_stalled_backup, a_backup_that_was_taken_for_crashed_is_not_listed, damage_is_named_and_the_next_backup_repairs_it,
    a_listing_of_several_pages_is_read_to_its_end, a_copy_in_the_other_kind_of_store_is_only_read, mistakes_are_explained, a_wrong_clock_is_named,
]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True, type=os.path.abspath)
    parser.add_argument("words", nargs="*")
    args = parser.parse_args()
    record = Record()
    namespaces.enter()
    with new_site(args.quorate, 1000) as site:
        (site.dir / "password").write_text("sesame")
        site.quorate("user", "add", "nightly", "--grant=backup")
        site.quorate("fs", "mkdir", "/data")
        for server in (second_quorate, minio):
            try:
                with server(args.quorate) as target:
                    for case in CASES:
                        name = f"{server.__name__}: {case.__name__}".replace("_", " ")
                        if not args.words or any(word in name for word in args.words):
                            record.case(name, case, site, Repository(site, target, case.__name__))
            except Missing as missing:
                record.skip(server.__name__, str(missing))
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
