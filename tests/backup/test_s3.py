"""A user with only the grant `backup` keeps a repository on a second Quorate and on MinIO."""

import os
import secrets
import signal
from pathlib import Path
from unittest import mock

import pytest

from tests.harness import MIB, Cluster, faults, wait_until

from .repository import Repository, finish, password_flag, put_random
from .targets import BUCKET, TARGETS

pytestmark = pytest.mark.long
FILE = "/data/changing"


@pytest.fixture(scope="module", params=TARGETS)
def target(request):
    with request.param() as target:
        yield target


@pytest.fixture
def admin():
    with Cluster(1) as cluster:
        yield cluster.admin


@pytest.fixture
def prefix():
    return f"site é+1/{secrets.token_hex(4)}"


@pytest.fixture
def repository(admin, target, prefix):
    return Repository(admin.cluster.add_user("nightly", "backup"), f"s3://{BUCKET}/{prefix}", password_flag(admin.home), target.variables)


@pytest.fixture
def paused_backup(repository, target, prefix):
    """Starts a backup, and stops it after its first piece, before it writes a journal."""

    def start():
        before = len(target.sizes(f"{prefix}/pieces/"))
        backup = repository.start("backup --limit-rate 4M")
        wait_until("a new piece", lambda: len(target.sizes(f"{prefix}/pieces/")) > before)
        backup.send_signal(signal.SIGSTOP)
        return backup

    return start


@pytest.mark.release
def test_backups_are_listed_pruned_verified_and_restored(admin, repository, target, prefix):
    put_random(admin, FILE, 5 * MIB)
    first = repository.back_up()["id"]
    content = put_random(admin, FILE, 2 * MIB)
    admin.etcd().put("greeting", "hello")
    second = repository.back_up()
    assert second["read_bytes"] < 3 * MIB
    assert repository.ids() == [first, second["id"]]
    for flags, size in [(f"--backup {first[:6]}", 5 * MIB), ("", 2 * MIB)]:
        assert [(it["path"], it["bytes"], it["is_whole"]) for it in repository.run(f"backup ls /data {flags}")] == [(FILE, size, True)]
    assert [FILE in [it["path"] for it in repository.run(f"backup ls {flags}")] for flags in ("", "-R")] == [False, True]
    assert "not in backup" in repository.run("backup ls /absent", code=65)
    planned = repository.run("backup prune --keep-last 1 --dry-run")
    assert repository.prune() == planned
    assert planned["removed"] == [first] and planned["freed_bytes"] > 5 * MIB
    assert repository.verify()["whole"] == [second["id"]]
    assert not target.sizes(f"{prefix}/running/") and not target.sizes(f"{prefix}/notices/")
    with mock.patch.dict(os.environ, target.variables), repository.new_cluster() as new:
        repository.but(user=new.admin).run("restore --finish")
        assert new.admin.webhdfs().get(FILE) == content
        assert new.admin.etcd().get("greeting") == "hello"


def test_backups_that_create_a_repository_at_once_share_its_key(repository):
    backups = [repository.start("backup") for _ in range(3)]
    assert sorted(finish(it)["id"] for it in backups) == repository.verify()["whole"]


def test_a_backup_and_a_restore_outlast_the_server(admin, repository, target, paused_backup):
    content = put_random(admin, FILE, 12 * MIB)
    backup = paused_backup()
    with target.outage():
        backup.send_signal(signal.SIGCONT)
        assert "trying again" in backup.stderr.readline()
    finish(backup)
    with target.outage():
        restore = repository.but(user=admin).start(f"restore --path {FILE} --as /outlasted")
        assert "trying again" in restore.stderr.readline()
    finish(restore)
    assert admin.webhdfs().get("/outlasted") == content


def test_prunes_spare_a_stalled_backup(admin, repository, paused_backup):
    def two_prunes():
        return map(finish, [repository.start("backup prune --keep-last 1") for _ in range(2)])

    repository.back_up()
    content = put_random(admin, FILE, 8 * MIB)
    backup = paused_backup()
    assert [it["is_postponed"] for it in two_prunes()] == [True, True]
    backup.send_signal(signal.SIGCONT)
    latest = finish(backup)["id"]
    assert [it["kept"] for it in two_prunes()] == [[latest], [latest]]
    repository.check_file(FILE, content)


def test_a_backup_that_was_taken_for_crashed_is_not_listed(admin, repository, target, prefix, paused_backup):
    """Deleting the announcement stands for the 30 minutes in which it expires."""
    earlier = repository.back_up()["id"]
    content = put_random(admin, FILE, 8 * MIB)
    backup = paused_backup()
    [announcement] = target.sizes(f"{prefix}/running/")
    target.s3.delete_object(Bucket=BUCKET, Key=announcement)
    assert repository.prune()["freed_bytes"] > 0
    backup.send_signal(signal.SIGCONT)
    assert "taken it for a crashed one" in finish(backup, code=1)
    assert repository.verify()["whole"] == [earlier]
    repository.back_up()
    repository.prune()
    assert len(target.sizes(f"{prefix}/backups/")) == 3
    repository.check_file(FILE, content)


def test_damage_is_named_and_the_next_backup_repairs_it(admin, repository, target, prefix):
    put_random(admin, FILE, 3 * MIB)
    first = repository.back_up()["id"]
    pieces = target.sizes(f"{prefix}/pieces/")
    target.put(largest := max(pieces, key=pieces.get), b"garbled")
    found = repository.verify(code=1)
    assert (found["lost"], found["bad_files"]) == ({first: [FILE]}, [f"s3://{BUCKET}/{largest}: it is damaged"])
    repository.back_up()
    assert len(repository.verify()["whole"]) == 2


def test_a_listing_of_several_pages_is_read_to_its_end(repository, target, prefix):
    """A page has 1,000 keys."""
    only = repository.back_up()["id"]
    for number in range(1_010):
        target.put(f"{prefix}/backups/-{number}", b"")
    assert repository.ids() == [only]


def test_a_copy_in_the_other_kind_of_store_is_only_read(admin, repository, target, prefix):
    content, directory, downloaded = put_random(admin, FILE, MIB), admin.home / "directory", admin.home / "downloaded"
    repository.but(address=directory).back_up()
    for file in filter(Path.is_file, directory.rglob("*")):
        target.put(f"{prefix}-uploaded/{file.relative_to(directory)}", file.read_bytes())
    repository.back_up()
    for key in target.sizes(f"{prefix}/"):
        file = downloaded / key.removeprefix(f"{prefix}/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(target.get(key))
    for copy in (repository.but(address=f"{repository.address}-uploaded"), repository.but(address=downloaded)):
        copy.check_file(FILE, content)
        assert "can only be read" in copy.prune(code=74)


def test_mistakes_are_explained(admin, repository, target):
    url = target.variables["AWS_ENDPOINT_URL"]
    repository.back_up()
    mistakes = [
        ({"AWS_ENDPOINT_URL": ""}, 78, "AWS_ENDPOINT_URL is not set"),
        ({"AWS_ENDPOINT_URL": "127.0.0.1:9000"}, 78, "not a URL"),
        ({"AWS_ENDPOINT_URL": "http://127.0.0.1:9"}, 69, "Connection refused"),
        ({"AWS_SECRET_ACCESS_KEY": ""}, 78, "AWS_SECRET_ACCESS_KEY is not set"),
        ({"AWS_ACCESS_KEY_ID": "unknown"}, 78, "check AWS_ACCESS_KEY_ID"),
        ({"AWS_SECRET_ACCESS_KEY": "wrong"}, 78, "check AWS_SECRET_ACCESS_KEY"),
        ({"address": "s3://missing/a"}, 78, "create the bucket missing"),
        ({"address": "s3://"}, 78, "a bucket's name"),
        ({"address": f"s3://{BUCKET}"}, 74, "neither empty nor a repository"),
        ({"AWS_ENDPOINT_URL": url.replace("https", "http") if "https" in url else url.replace("http", "https")}, 78, "check the scheme"),
    ]
    if "https" in url:
        mistakes += [
            ({"AWS_CA_BUNDLE": str(admin.ca)}, 78, "set AWS_CA_BUNDLE"),
            ({"AWS_CA_BUNDLE": str(admin.home / "password")}, 78, "holds no certificate"),
            ({"address": "s3://forbidden/a"}, 78, "let the key list, read, write and delete"),
        ]
    for change, code, cause in mistakes:
        wrong = repository.but(**change) if "address" in change else repository.but(variables=target.variables | change)
        message = wrong.back_up(code=code)
        assert cause in message and "X-Amz-Signature" not in message, change


def test_a_wrong_clock_is_named(admin, repository, target):
    clock, only = admin.home / "clock", repository.back_up()["id"]
    skewed = repository.but(variables=target.variables | faults.preload_variables(clock))
    faults.set_clock(clock, 300)
    assert skewed.ids() == [only]
    for ahead_s in (7200, -7200):
        faults.set_clock(clock, ahead_s)
        assert "clock" in skewed.run("backup list", code=78)
