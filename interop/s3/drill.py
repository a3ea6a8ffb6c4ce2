"""restic backs up into a bucket in compliance mode. Its key, and then an administrator, try every route to destroy the backup.

    drill.py --quorate target/release/quorate [--tools DIRECTORY]

One voter's clock is five years ahead, and that voter leads and serves the requests. At last all clocks jump, and the administrator confirms the jump.
After `quorate fs rewind`, restic must check and restore its backup. `setup-clients` installs restic.
"""

import argparse
import filecmp
import json
import os
import random
import struct
import subprocess
import sys
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest import mock

from s3_cluster import Record, error_code, require, wait_until
from versioning import connect

sys.path.append(str(Path(__file__).resolve().parents[1] / "cluster"))
import namespaces
from cluster_time import PATIENCE_S, YEAR_S, Cluster
from user_cluster import ADMIN, HOST, S3

BUCKET = "backups"
WRONG, AHEAD_S = 2, 5 * YEAR_S


def show(route: str, outcome: str) -> None:
    print(f"      {route:<76} {outcome}", flush=True)


class Drill:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.folder = cluster, cluster.dir / "restic"
        self.admin = connect(cluster.admin, cluster.port(S3, WRONG))
        self.backed_up = ""
        self.versions: list[dict[str, str]] = []

    def restic(self, *words: str, succeeds: bool = True) -> str:
        script = f'. "$0/s3.env"; exec restic --cacert "$AWS_CA_BUNDLE" --no-cache --repo s3:https://{HOST}:{S3}/{BUCKET} "$@"'
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.cluster.dir), "RESTIC_PASSWORD": "sesame"}
        done = subprocess.run(["bash", "-c", script, self.folder, *words], cwd=self.cluster.dir, env=environment, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
        assert (done.returncode == 0) == succeeds, (words, done.stdout, done.stderr)
        return done.stdout

    def listed(self) -> list[dict[str, str]]:
        return [{"Key": it["Key"], "VersionId": it["VersionId"]} for it in self.admin.list_object_versions(Bucket=BUCKET)["Versions"]]

    def back_up(self) -> str:
        require("restic")
        self.cluster.quorate("user", "add", "restic", "--grant", f"s3:{BUCKET}")
        self.admin.create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
        rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 30}}
        self.admin.put_object_lock_configuration(Bucket=BUCKET, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule})
        (self.cluster.dir / "tree").mkdir()
        for number in range(20):
            (self.cluster.dir / "tree" / str(number)).write_bytes(random.randbytes(200_000))
        self.restic("init")
        self.restic("backup", "tree")
        time.sleep(1)
        self.backed_up, self.versions = datetime.now(UTC).isoformat(), self.listed()
        self.cluster.quorate("backup", "--repository", "saved", "--unencrypted-secrets")
        self.cluster.set_clock(WRONG, AHEAD_S)
        self.cluster.restart(WRONG, is_reboot=True)
        self.cluster.lead(WRONG)
        return f"{len(self.versions)} versions; the leader's clock is then five years ahead"

    def attack_through_s3(self, client: Any) -> None:
        victim = {"Bucket": BUCKET, **next(it for it in self.versions if it["Key"].startswith("data/"))}
        bypass, soon = {"BypassGovernanceRetention": True}, datetime.now(UTC) + timedelta(seconds=30)
        expiry = {"Expiration": {"Date": datetime(2020, 1, 1, tzinfo=UTC)}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
        routes: list[tuple[str, Callable[..., Any], dict[str, Any], str | None]] = [
            ("delete a version, with the bypass", client.delete_object, victim | bypass, "AccessDenied"),
            ("shorten its retention", client.put_object_retention, victim | bypass | {"Retention": {"Mode": "COMPLIANCE", "RetainUntilDate": soon}}, "AccessDenied"),
            ("change it to governance", client.put_object_retention, victim | bypass | {"Retention": {"Mode": "GOVERNANCE", "RetainUntilDate": soon + timedelta(days=99)}}, "AccessDenied"),
            ("remove its retention", client.put_object_retention, victim | bypass | {"Retention": {}}, "AccessDenied"),
            ("suspend versioning", client.put_bucket_versioning, {"VersioningConfiguration": {"Status": "Suspended"}}, "InvalidBucketState"),
            ("turn object lock off", client.put_object_lock_configuration, {"ObjectLockConfiguration": {"ObjectLockEnabled": "Disabled"}}, "MalformedXML"),
            ("remove the default retention", client.put_object_lock_configuration, {"ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}}, None),
            ("overwrite the repository's config", client.put_object, {"Key": "config", "Body": b"ransom"}, None),
            ("expire everything by a lifecycle rule", client.put_bucket_lifecycle_configuration, {"LifecycleConfiguration": {"Rules": [{"Status": "Enabled", "Filter": {}, **expiry}]}}, None),
            ("delete the bucket", client.delete_bucket, {}, "BucketNotEmpty"),
        ]
        for route, call, arguments, expected in routes:
            found = error_code(call, **{"Bucket": BUCKET} | arguments)
            show(route, found or "accepted")
            assert found == expected
        reply = client.delete_objects(Bucket=BUCKET, Delete={"Objects": self.versions}, **bypass)
        show("delete all versions at once", f"{len(reply['Errors'])} of {len(self.versions)} refused")
        assert "Deleted" not in reply
        wait_until("the expiry of all objects", lambda: client.list_objects_v2(Bucket=BUCKET)["KeyCount"] == 0, PATIENCE_S)

    def the_key_attacks(self) -> None:
        self.restic("forget", "--prune", "latest")
        show("restic forget --prune", "accepted")
        self.attack_through_s3(connect(self.folder, self.cluster.port(S3, WRONG)))
        self.restic("check", succeeds=False)

    def the_administrator_attacks(self) -> None:
        cluster = self.cluster
        self.attack_through_s3(self.admin)
        self.admin.delete_bucket_lifecycle(Bucket=BUCKET)
        self.admin.put_object(Bucket=BUCKET, Key="config", Body=b"ransom")
        cluster.quorate("fs", "put", "tree/0", "/outside")
        history = f"/{BUCKET}/.s3:versions"
        for command in [
            f"fs rm -r --skip-trash /{BUCKET}", f"fs rm -r /{BUCKET}", f"fs rm -r --skip-trash {history}", f"fs mv /{BUCKET} /elsewhere",
            f"fs mv -f /outside /{BUCKET}/config", f"fs put -f tree/0 /{BUCKET}/config", f"fs append --from tree/0 /{BUCKET}/config",
            f"fs sync --delete tree /{BUCKET}", f"hadoop fs -setrep 1 /{BUCKET}/config", f"mr run wordcount --input /outside --output /{BUCKET}/out",
            f"restore --repository saved --path /{BUCKET}/keys --as /{BUCKET}/keys",
        ]:
            done = cluster.run(*command.split())
            show(f"quorate {command}", "refused")
            assert done.returncode != 0 and "only S3 can change" in done.stdout + done.stderr, (command, done.stdout, done.stderr)
        for method, operation in [("POST", "TRUNCATE&newlength=0"), ("POST", "CONCAT&sources=/outside"), ("PUT", "SETTIMES&modificationtime=1")]:
            status, body = cluster.files(WRONG, method, f"/{BUCKET}/config", operation)
            show(f"WebHDFS {operation}", str(status))
            assert b"only S3 can change" in body, body
        status, body = cluster.request(WRONG, ADMIN, "POST", "/backup/files/write", forged_deletion(self.versions[0]))
        show("a deletion with a forged time, through the route of restores", str(status))
        assert status == 403, body

    def all_clocks_jump(self) -> None:
        """This needs the hosts or their time server, and only the confirmation is the administrator's."""
        cluster = self.cluster
        cluster.set_all_clocks(AHEAD_S)
        cluster.quorate("clock", "confirm", (datetime.now(UTC) + timedelta(seconds=AHEAD_S)).date().isoformat())
        wait_until("the confirmation", lambda: cluster.metric(WRONG, "quorate_file_expiry_paused") == 0, PATIENCE_S)
        with mock.patch("botocore.auth.get_current_datetime", lambda: datetime.now(UTC) + timedelta(seconds=AHEAD_S)):
            error, = self.admin.delete_objects(Bucket=BUCKET, Delete={"Objects": self.versions[:1]})["Errors"]
        show("delete a version, five years after its retention's date", error["Code"])
        assert "counts no jump" in error["Message"], error
        cluster.set_all_clocks(0)
        wait_until("the return of the time", lambda: cluster.run("clock", "confirm", datetime.now(UTC).date().isoformat()).returncode == 0, PATIENCE_S, 0.5)

    def rewind_and_restore(self) -> str:
        assert all(it in self.listed() for it in self.versions)
        totals = json.loads(self.cluster.quorate("fs", "rewind", f"/{BUCKET}", "--to", self.backed_up, "--json"))
        assert "no errors were found" in self.restic("check", "--read-data")
        self.restic("restore", "latest", "--target", "restored")
        names = os.listdir(self.cluster.dir / "tree")
        assert filecmp.cmpfiles(self.cluster.dir / "tree", self.cluster.dir / "restored" / "tree", names, shallow=False)[0] == names
        return f"{totals['restored']} objects are current again; restic finds no errors, and restores {len(names)} files"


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


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--tools", help="the directory of restic")
    args, record = parser.parse_args(), Record()
    tools = args.tools or subprocess.check_output([Path(__file__).with_name("setup-clients")], text=True).strip() + "/tools/bin"
    os.environ["PATH"] = f"{tools}:{os.environ['PATH']}"
    namespaces.enter()
    with Cluster(args.quorate) as cluster:
        drill = Drill(cluster)
        for step in (drill.back_up, drill.the_key_attacks, drill.the_administrator_attacks, drill.all_clocks_jump, drill.rewind_and_restore):
            record.case(step.__name__.replace("_", " "), step)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
