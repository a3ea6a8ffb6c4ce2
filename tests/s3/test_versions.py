"""Versions, locks and policies outlast rewinds, moves and restores."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta

import pytest

from tests.harness import Cluster, eventually

from .objects import error_code
from .versions import KEYS, VersionsLoad, current, history


@pytest.fixture
def repository(tmp_path):
    (tmp_path / "password").write_text("sesame\n")
    return f"{tmp_path}/backups --password-file {tmp_path}/password"


def moment():
    """A time between the requests before and after it."""
    time.sleep(0.1)
    now = datetime.now(UTC).isoformat()
    time.sleep(0.1)
    return now


def test_a_rewind_loses_nothing_and_can_be_undone(shared, admin, owner, bucket):
    def rewind(arguments):
        totals = json.loads(admin.quorate(f"fs rewind --json /{arguments}").splitlines()[-1])
        return totals["restored"], totals["hidden"]

    s3, keys = owner.s3(), [*KEYS, "null", *(f"many/{number}" for number in range(300))]
    s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
    for key in KEYS:
        s3.put_object(Bucket=bucket, Key=key, Body=b"older")
        s3.delete_object(Bucket=bucket, Key=key)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: s3.put_object(Bucket=bucket, Key=key, Body=b"good"), keys))
    good = moment()
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": key} for key in keys]})
    for key in ("a", "ransom note"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"bad")
    bad, before = moment(), history(s3, bucket, "a")
    assert rewind(f"{bucket} --to {good} --dry-run") == (len(keys), 1) and current(s3, bucket, "a") == b"bad"
    assert rewind(f"{bucket}/null --to {good}") == (1, 0)
    assert [rewind(f"{bucket} --to {good}") for _ in range(2)] == [(len(keys) - 1, 1), (0, 0)]
    assert [current(s3, bucket, key) for key in ("a", "many/299", "ransom note")] == [b"good", b"good", None]
    assert history(s3, bucket, "a")[1:] == before
    assert rewind(f"{bucket}/a --to {bad}") == (1, 1) and current(s3, bucket, "a") == b"bad"
    admin.fails(f"quorate fs rewind /{bucket} --to 1d", "enabled only after")
    shared.add_user("stranger", "files").fails(f"quorate fs rewind /{bucket} --to {good}", "not the owner")


def test_a_rewind_leaves_and_names_the_keys_whose_versions_are_gone(admin, s3, bucket):
    def put(key, body):
        return s3.put_object(Bucket=bucket, Key=key, Body=body)["VersionId"]

    def contents():
        return [current(s3, bucket, key) for key in ("page", "prices", "whole")]

    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    put("prices", b"older")
    versions = {key: put(key, b"good") for key in ("erased", "page", "prices", "whole")}
    rewind = f"quorate fs rewind /{bucket} --to {moment()}"
    for key in ("page", "prices", "whole"):
        put(key, b"bad")
    for key in ("erased", "page", "prices"):
        s3.delete_object(Bucket=bucket, Key=key, VersionId=versions[key])
    for command in (f"{rewind} --dry-run", rewind, rewind):
        done = admin.run(command, 1)
        assert "lost    page\nlost    prices\n" in done.stdout
        assert '"erased"' in done.stderr and "--accept-lost-versions" in done.stderr
    assert contents() == [b"bad", b"bad", b"good"]
    admin.shell(f"{rewind} --accept-lost-versions")
    assert contents() == [None, b"older", b"good"]


def test_restores_keep_versions_locks_and_policies(shared, admin, bucket, repository):
    with VersionsLoad(shared, name=bucket) as load:
        load.wait_for_progress(rounds=2)
    s3, until = admin.s3(), datetime.now(UTC) + timedelta(days=1)
    locked = s3.put_object(Bucket=bucket, Key="a", Body=b"locked", ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until)["VersionId"]
    s3.delete_object(Bucket=bucket, Key="a")
    policy = {"Statement": [{"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::*/denied"}]}
    s3.put_bucket_policy(Bucket=bucket, Policy="\ufeff" + json.dumps(policy))  # as Notepad saves it
    expected = [history(s3, bucket, key) for key in KEYS]

    def check(restored, name):
        assert [history(restored, name, key) for key in KEYS] == expected
        assert error_code(restored.delete_object, Bucket=name, Key="a", VersionId=locked) == "AccessDenied"
        assert error_code(restored.put_object, Bucket=name, Key="denied") == "AccessDenied"
        restored.put_object(Bucket=name, Key="a", Body=b"new")
        assert history(restored, name, "a")[1:] == expected[0]

    admin.quorate(f"backup --repository {repository}")
    eventually(lambda: admin.quorate(f"fs fsck /{bucket}"))
    admin.fails(f"quorate restore --repository {repository} --path /{bucket}/records --as /{bucket}/again", "only S3 can change")
    admin.quorate(f"restore --repository {repository} --path /{bucket} --as /copy")
    check(s3, "copy")
    with Cluster(voters=1, init=f"--from {repository}", healthy=False) as new:
        new.quorate(f"restore --repository {repository} --finish")
        check(new.admin.s3(), bucket)


def test_a_blocked_object_stays_closed_at_another_path(admin, s3, bucket, repository):
    s3.delete_public_access_block(Bucket=bucket)
    s3.put_object(Bucket=bucket, Key="scans/a", Body=b"x", ACL="public-read")
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"IgnorePublicAcls": True})
    admin.fails(f"quorate fs mv /{bucket}/scans /scans", "would become public")
    admin.quorate(f"fs mv /{bucket}/scans /{bucket}/kept")
    admin.quorate(f"backup --repository {repository}")
    admin.quorate(f"restore --repository {repository} --path /{bucket}/kept --as /scans")
    assert [it["Permission"] for it in admin.s3().get_object_acl(Bucket="scans", Key="a")["Grants"]] == ["FULL_CONTROL"]
