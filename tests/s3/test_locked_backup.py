"""restic backs up into a bucket in compliance mode. Its key, and then an administrator, try every route to destroy the backup.

One voter's clock is five years ahead, and that voter leads and serves the requests. At last all clocks jump, and the administrator confirms the jump.
"""

import json
import struct
import time
from datetime import UTC, datetime, timedelta
from unittest import mock

import pytest

from tests.cluster.groups import lead
from tests.harness import Cluster, Refused, eventually, expect_error, faults, step, wait_until

from .objects import CLIENTS, INSTALLED, QUICK_EXPIRY, error_code, keys

BUCKET, WRONG, AHEAD = "backups", 2, timedelta(days=5 * 365)
RESTIC = f'RESTIC_PASSWORD=sesame {INSTALLED}/tools/bin/restic --cacert "$AWS_CA_BUNDLE" --no-cache --repo "s3:$AWS_ENDPOINT_URL/{BUCKET}"'


def listed(s3):
    return [{"Key": it["Key"], "VersionId": it["VersionId"]} for it in s3.list_object_versions(Bucket=BUCKET)["Versions"]]


def attack_through_s3(s3, versions):
    victim = next(it for it in versions if it["Key"].startswith("data/")) | {"BypassGovernanceRetention": True}
    soon = datetime.now(UTC) + timedelta(seconds=30)
    expiry = {"Expiration": {"Date": datetime(2020, 1, 1, tzinfo=UTC)}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
    for call, arguments, expected in [
        (s3.delete_object, victim, "AccessDenied"),
        (s3.put_object_retention, victim | {"Retention": {"Mode": "COMPLIANCE", "RetainUntilDate": soon}}, "AccessDenied"),
        (s3.put_object_retention, victim | {"Retention": {"Mode": "GOVERNANCE", "RetainUntilDate": soon + timedelta(days=99)}}, "AccessDenied"),
        (s3.put_object_retention, victim | {"Retention": {}}, "AccessDenied"),
        (s3.put_bucket_versioning, {"VersioningConfiguration": {"Status": "Suspended"}}, "InvalidBucketState"),
        (s3.put_object_lock_configuration, {"ObjectLockConfiguration": {"ObjectLockEnabled": "Disabled"}}, "MalformedXML"),
        # This removes the default retention.
        (s3.put_object_lock_configuration, {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}}, None),
        (s3.put_object, {"Key": "config", "Body": b"ransom"}, None),
        (s3.put_bucket_lifecycle_configuration, {"LifecycleConfiguration": {"Rules": [{"Status": "Enabled", "Filter": {}, **expiry}]}}, None),
        (s3.delete_bucket, {}, "BucketNotEmpty"),
    ]:
        assert error_code(call, Bucket=BUCKET, **arguments) == expected, (call, arguments)
    reply = s3.delete_objects(Bucket=BUCKET, Delete={"Objects": versions}, BypassGovernanceRetention=True)
    assert "Deleted" not in reply and {it["Code"] for it in reply["Errors"]} == {"AccessDenied"}
    wait_until("the expiry of all objects", lambda: not keys(s3, BUCKET))


def attack_through_files(admin):
    admin.quorate("fs put tree/0 /outside")
    for command in [
        f"fs rm -r --skip-trash /{BUCKET}", f"fs rm -r /{BUCKET}", f"fs rm -r --skip-trash /{BUCKET}/.s3:versions", f"fs mv /{BUCKET} /elsewhere",
        f"fs mv -f /outside /{BUCKET}/config", f"fs put -f tree/0 /{BUCKET}/config", f"fs append --from tree/0 /{BUCKET}/config",
        f"fs sync --delete tree /{BUCKET}", f"hadoop fs -setrep 1 /{BUCKET}/config", f"mr run wordcount --input /outside --output /{BUCKET}/out",
        f"restore --repository saved --path /{BUCKET}/keys --as /{BUCKET}/keys",
    ]:
        admin.fails(f"quorate {command}", "only S3 can change")
    for method, op, more in [("POST", "TRUNCATE", {"newlength": 0}), ("POST", "CONCAT", {"sources": "/outside"}), ("PUT", "SETTIMES", {"modificationtime": 1})]:
        with pytest.raises(Refused, match="only S3 can change"):
            admin.webhdfs(WRONG).call(method, f"/{BUCKET}/config", op, **more)


def forged_deletion(version: dict[str, str]) -> bytes:
    """An edit in the log's format that deletes a version, and claims that the time is far in the future and agreed."""
    def number(value: int) -> bytes:
        digits = value.to_bytes((value.bit_length() + 7) // 8)
        return bytes([value]) if value <= 247 else bytes([247 + len(digits)]) + digits

    def text(value: str) -> bytes:
        return number(len(value)) + value.encode()

    terms = b"\0\1\2" + number(int(version["VersionId"], 16)) + b"\0\0\1\1\0"
    edit = b"\0" + number(1 << 50) + text("admin") + b"\0\1" + text(f"/{BUCKET}") + b"\x1a\5" + text(version["Key"]) + b"\0" + terms
    versioned = b"\1" + struct.pack(">I", len(edit)) + edit
    return struct.pack(">IHQ", len(versioned), 1, 0) + versioned


def jump(cluster, ahead):
    """Setting the clocks needs the hosts or their time server. Only the confirmation is the administrator's."""
    def has_jumped(node):
        clock = node.status()["clock"]
        return abs(clock["unix_ms"] / 1000 - time.time() - ahead.total_seconds()) < 60 and abs(clock["host_ahead_ms"]) < 5_000 and clock["source"] == "agreed"

    for node in cluster:
        faults.set_clock(node, int(ahead.total_seconds()))
    wait_until("the new time on all nodes", lambda: all(map(has_jumped, cluster)))
    eventually(lambda: cluster.quorate(f"clock confirm {(datetime.now(UTC) + ahead).date()}"))
    wait_until("the confirmation", lambda: cluster[WRONG].metrics()["quorate_file_expiry_paused"] == 0)


@pytest.mark.release
@pytest.mark.needs(CLIENTS)
def test_a_locked_backup_outlasts_its_key_an_administrator_and_wrong_clocks():
    with Cluster(workers=1, clocks=True, config=QUICK_EXPIRY) as cluster:
        admin, s3, user, wrong = cluster.admin, cluster.admin.s3(WRONG), cluster.add_user("restic", f"s3:{BUCKET}"), cluster[WRONG]
        with step("restic backs up"):
            s3.create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
            rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 30}}
            s3.put_object_lock_configuration(Bucket=BUCKET, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule})
            user.shell("mkdir tree; for name in {0..19}; do head -c 200000 /dev/urandom >tree/$name; done")
            user.shell(f"{RESTIC} init; {RESTIC} backup tree; sleep 1")
            backed_up, versions = datetime.now(UTC).isoformat(), listed(s3)
            admin.quorate("backup --repository saved --unencrypted-secrets")
        with step("a voter reboots with a wrong clock, and leads"):
            faults.set_clock(wrong, int(AHEAD.total_seconds()))
            with faults.killed(wrong):
                stored = wrong.data_dir / "clock.json"
                stored.write_text(json.dumps(json.loads(stored.read_text()) | {"boot": "1"}))
            eventually(lambda: wrong.get("/health"))
            lead(wrong)
        with step("the key attacks"):
            user.shell(f"{RESTIC} forget --prune latest")
            attack_through_s3(user.s3(WRONG), versions)
            user.fails(f"{RESTIC} check", "does not exist")
        with step("the administrator attacks"):
            attack_through_s3(s3, versions)
            s3.delete_bucket_lifecycle(Bucket=BUCKET)
            s3.put_object(Bucket=BUCKET, Key="config", Body=b"ransom")
            attack_through_files(admin)
            assert admin.request("POST", "/backup/files/write", forged_deletion(versions[0]), at=WRONG).status == 403
        with step("all clocks jump past the retention"):
            expect_error("the cluster's time has jumped")
            # The administrator's certificate would have expired.
            cluster.admin = admin.but(certificate=None)
            jump(cluster, AHEAD)
            with mock.patch("botocore.auth.get_current_datetime", lambda: datetime.now(UTC) + AHEAD):
                (error,) = s3.delete_objects(Bucket=BUCKET, Delete={"Objects": versions[:1]})["Errors"]
            assert "counts no jump" in error["Message"]
            jump(cluster, timedelta())
        with step("after a rewind, restic restores"):
            assert all(it in listed(s3) for it in versions)
            admin.quorate(f"fs rewind /{BUCKET} --to {backed_up}")
            assert "no errors were found" in user.shell(f"{RESTIC} check --read-data")
            user.shell(f"{RESTIC} restore latest --target restored; diff -r tree restored/tree")
