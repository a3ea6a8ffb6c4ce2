"""Real clients with their default settings, over HTTP or TLS. `setup-clients` installs them.

    clients.py --quorate target/release/quorate [--tls] [--large-mib 5120] [CLIENT...]
"""

import argparse
import filecmp
import os
import random
import subprocess
import sys
import time
from datetime import UTC, datetime
from pathlib import Path

from s3_cluster import MIB, Record, S3Cluster, error_code, fetch, require, started, wait_until

HERE = Path(__file__).resolve().parent


class Shell:
    """Runs one client in a directory of its own, which has a `tree` of files, on a bucket of its own."""

    # Where `setup-clients` has installed the clients.
    installed = ""

    def __init__(self, cluster: S3Cluster, bucket: str, large_mib: int) -> None:
        self.cluster, self.bucket, self.place = cluster, bucket, cluster.place / bucket
        self.client, self.environment = cluster.bucket(bucket), dict(cluster.environment)
        self.large_mib = large_mib
        for name in ["a-b", "a.b", "a/b", "a/10:30", "é +%&.txt", "empty"]:
            (self.place / "tree" / name).parent.mkdir(parents=True, exist_ok=True)
            (self.place / "tree" / name).write_bytes(random.randbytes(0 if name == "empty" else 100_000))

    def add_large_file(self, mib: int) -> None:
        with (self.place / "tree/large").open("wb") as file:
            file.writelines(random.randbytes(MIB) for _ in range(mib))

    def start(self, *command: str) -> subprocess.Popen[str]:
        require(command[0])
        return subprocess.Popen(command, cwd=self.place, env=self.environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def run(self, *command: str, succeeds: bool = True) -> str:
        process = self.start(*command)
        output = process.communicate()[0]
        assert (process.returncode == 0) == succeeds, f"{command}: {output}"
        return output

    def expect_tree(self, copy: str) -> None:
        names = [[str(path.relative_to(self.place / top)) for path in sorted((self.place / top).rglob("*")) if path.is_file()] for top in ["tree", copy]]
        assert names[0] == names[1] == filecmp.cmpfiles(self.place / "tree", self.place / copy, names[0], shallow=False)[0]

    def keys(self) -> list[str]:
        return [entry["Key"] for entry in self.client.list_objects_v2(Bucket=self.bucket).get("Contents", [])]

    def library(self, name: str) -> None:
        self.environment["AWS_ALLOW_HTTP"] = "true"
        self.run(f"{self.installed}/python/bin/python", str(HERE / "clients/libraries.py"), name, self.bucket)


def aws(shell: Shell) -> None:
    url = f"s3://{shell.bucket}"
    shell.add_large_file(shell.large_mib)
    shell.run("aws", "s3", "sync", "tree", f"{url}/first")
    shell.run("aws", "s3", "cp", "--recursive", f"{url}/first", f"{url}/second")
    shell.run("aws", "s3", "sync", f"{url}/second", "copy")
    shell.expect_tree("copy")
    assert shell.run("aws", "s3", "sync", "tree", f"{url}/second") == ""
    shell.run("aws", "s3", "rb", "--force", url)


def configure_rclone(shell: Shell) -> None:
    settings = {"TYPE": "s3", "PROVIDER": "Other", "ENV_AUTH": "true", "ENDPOINT": shell.cluster.endpoint()}
    shell.environment |= {f"RCLONE_CONFIG_Q_{name}": value for name, value in settings.items()}
    # rclone takes its authorities from SSL_CERT_FILE, and fails if this is set.
    shell.environment.pop("AWS_CA_BUNDLE", None)


def rclone(shell: Shell) -> None:
    configure_rclone(shell)
    for _ in range(2):
        shell.run("rclone", "sync", "tree", f"q:{shell.bucket}")
        assert "0 differences" in shell.run("rclone", "check", "tree", f"q:{shell.bucket}")
        shell.run("rclone", "sync", f"q:{shell.bucket}", "copy")
        shell.expect_tree("copy")
        (shell.place / "tree/a-b").unlink(missing_ok=True)
        os.utime(shell.place / "tree/a.b", (1, 1))


def history(shell: Shell) -> None:
    """The aws CLI enables versioning and makes a mess, and rclone reads the tree as it was before."""
    url = f"s3://{shell.bucket}"
    shell.run("aws", "s3api", "put-bucket-versioning", "--bucket", shell.bucket, "--versioning-configuration", "Status=Enabled")
    shell.run("aws", "s3", "sync", "tree", url)
    time.sleep(1)
    before = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    time.sleep(1)
    shell.run("aws", "s3", "rm", "--recursive", url)
    for key in ["a-b", "later"]:
        shell.run("aws", "s3", "cp", "tree/a.b", f"{url}/{key}")
    assert shell.run("aws", "s3api", "list-object-versions", "--bucket", shell.bucket, "--query", "length(DeleteMarkers)").strip() == "6"
    configure_rclone(shell)
    shell.run("rclone", "copy", "--s3-version-at", before, f"q:{shell.bucket}", "copy")
    shell.expect_tree("copy")


def minio(shell: Shell) -> None:
    """MinIO's client `mc`."""
    bucket, url = f"q/{shell.bucket}", f"{shell.cluster.endpoint()}/{shell.bucket}"
    shell.run("mc", "alias", "set", "q", shell.cluster.endpoint(), *shell.cluster.key)
    shell.run("mc", "version", "enable", bucket)
    shell.run("mc", "cp", "--recursive", "tree/", bucket)
    shell.run("mc", "anonymous", "set", "download", f"{bucket}/a/")
    assert [fetch(f"{url}/{key}")[0] for key in ["a/b", "a.b", ""]] == [200, 403, 403]
    shell.run("mc", "anonymous", "set", "none", f"{bucket}/a/")
    assert fetch(f"{url}/a/b")[0] == 403
    shell.run("mc", "rm", "--recursive", "--force", bucket)
    shell.run("mc", "undo", "--recursive", "--force", bucket)
    shell.run("mc", "cp", "tree/a-b", f"{bucket}/a.b")
    shell.run("mc", "undo", f"{bucket}/a.b")
    shell.run("mc", "mirror", bucket, "copy")
    shell.expect_tree("copy")
    shell.run("mc", "mb", "--with-lock", "q/locked")
    shell.run("mc", "retention", "set", "--default", "governance", "1d", "q/locked")
    shell.run("mc", "cp", "tree/a-b", "tree/a.b", "q/locked")
    shell.run("mc", "retention", "set", "--bypass", "compliance", "2d", "q/locked/a.b")
    assert "COMPLIANCE" in shell.run("mc", "retention", "info", "q/locked/a.b")
    for key, bypass, succeeds in [("a-b", [], False), ("a-b", ["--bypass"], True), ("a.b", ["--bypass"], False)]:
        version = shell.client.head_object(Bucket="locked", Key=key)["VersionId"]
        shell.run("mc", "rm", *bypass, "--version-id", version, f"q/locked/{key}", succeeds=succeeds)


def restic(shell: Shell) -> None:
    shell.environment |= {"RESTIC_REPOSITORY": f"s3:{shell.cluster.endpoint()}/{shell.bucket}", "RESTIC_PASSWORD": "test"}
    for words in ["init", "backup tree", "check --read-data", "restore latest --target copy"]:
        shell.run("restic", *words.split())
    shell.expect_tree("copy/tree")


def s5cmd(shell: Shell) -> None:
    shell.environment["S3_ENDPOINT_URL"] = shell.cluster.endpoint()
    shell.run("s5cmd", "cp", "tree/", f"s3://{shell.bucket}/")
    shell.run("s5cmd", "sync", f"s3://{shell.bucket}/*", "copy/")
    shell.expect_tree("copy")
    shell.run("s5cmd", "rm", f"s3://{shell.bucket}/*")
    assert shell.keys() == []


def s3cmd(shell: Shell) -> None:
    host, (key, secret), url = shell.cluster.endpoint().split("//")[1], shell.cluster.key, f"s3://{shell.bucket}"
    settings = {"host_base": host, "host_bucket": host, "access_key": key, "secret_key": secret, "use_https": shell.cluster.has_tls, "multipart_copy_chunk_size_mb": 5}
    (shell.place / "s3cfg").write_text("[default]\n" + "".join(f"{name} = {value}\n" for name, value in settings.items()))
    shell.add_large_file(6)
    for words in [
        f"setacl --acl-public {url}",
        f"put --acl-private tree/a.b tree/large {url}/",
        f"put tree/a-b {url}/page",
        f"setacl --acl-public {url}/page",
        f"mv {url}/a.b {url}/secret",
        f"mv {url}/large {url}/film",
        f"mv {url}/page {url}/index",
        f"modify --add-header Cache-Control:no-cache {url}/secret {url}/index",
    ]:
        shell.run(f"{shell.installed}/python/bin/s3cmd", "--config", "s3cfg", *words.split())
    statuses = {key: fetch(f"{shell.cluster.endpoint()}/{shell.bucket}/{key}")[0] for key in ["", *shell.keys()]}
    assert statuses == {"": 200, "film": 403, "index": 200, "secret": 403}, statuses


def s3fs(shell: Shell) -> None:
    shell.library("parquet")


def deltalake(shell: Shell) -> None:
    shell.library("delta")


def slatedb(shell: Shell) -> None:
    shell.library("slate")


def opentofu(shell: Shell) -> None:
    (shell.place / "main.tf").write_text(f"""
        terraform {{
          backend "s3" {{
            bucket = "{shell.bucket}"
            key = "state"
            use_lockfile = true
            use_path_style = true
            skip_credentials_validation = true
            skip_requesting_account_id = true
          }}
        }}
        resource "terraform_data" "slow" {{
          provisioner "local-exec" {{ command = "touch began; until [ -e go ]; do sleep 0.1; done" }}
        }}
    """)
    shell.run("tofu", "init")
    holder = shell.start("tofu", "apply", "-auto-approve")
    try:
        wait_until("the first apply", (shell.place / "began").exists, 120)
        assert "Error acquiring the state lock" in shell.run("tofu", "plan", succeeds=False)
    finally:
        (shell.place / "go").touch()
        output = holder.communicate()[0]
    assert (holder.returncode, shell.keys()) == (0, ["state"]), output


def terraform(shell: Shell) -> None:
    """Terraform's AWS provider, run by OpenTofu. AWS_ENDPOINT_URL directs all its services to the cluster."""
    (shell.place / "main.tf").write_text((HERE / "clients/bucket.tf").read_text())
    shell.run("tofu", "init", f"-plugin-dir={shell.installed}/provider/plugins")
    for team in ["a", "b"]:
        shell.run("tofu", "apply", "-auto-approve", "-no-color", f"-var=team={team}")
        shell.run("tofu", "plan", "-detailed-exitcode", "-no-color", f"-var=team={team}")
        assert shell.client.get_bucket_tagging(Bucket="managed")["TagSet"] == [{"Key": "team", "Value": team}]
    assert 'rule-id="tmp"' in shell.client.head_object(Bucket="managed", Key="tmp/note")["Expiration"]
    shell.run("tofu", "destroy", "-auto-approve", "-no-color", "-var=team=b")
    assert error_code(shell.client.head_bucket, Bucket="managed") == "404"


def main() -> int:
    cases = {case.__name__: case for case in [aws, rclone, history, minio, restic, s5cmd, s3fs, deltalake, slatedb, s3cmd, opentofu, terraform]}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--tls", action="store_true")
    parser.add_argument("--large-mib", type=int, default=9, help="the size of the file that the aws CLI copies in parts")
    parser.add_argument("clients", nargs="*", default=list(cases), help=", ".join(cases))
    args, record = parser.parse_args(), Record()
    place = subprocess.check_output([HERE / "setup-clients"], text=True).strip()
    os.environ["PATH"] = f"{place}/tools/bin:{os.environ['PATH']}"
    Shell.installed = place
    with started(args.quorate, args.tls) as cluster:
        for name in args.clients:
            record.case(name, cases[name], Shell(cluster, name, args.large_mib))
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
