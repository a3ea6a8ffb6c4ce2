"""Repeats administrative commands, and checks that they spare the secrets in use and name the access that remains.

    repeat.py --quorate BINARY
"""

import argparse
import json
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, wait_until
from secure_cluster import ADMIN, HOST, Proof, SecureCluster


def said(cluster: SecureCluster, command: str) -> str:
    return cluster.shell(cluster.admin, f"quorate {command} 2>&1")


def a_lost_rotation_spares_the_password_in_use(cluster: SecureCluster) -> None:
    def works(token: str) -> bool:
        return cluster.request(Proof(token), ADMIN, "GET", "/roles")[0] == 200

    folder = cluster.add("shop", "redis")
    deployed = Proof.of(folder).token
    lost = json.loads(cluster.request(Proof.of(cluster.admin), ADMIN, "POST", "/users/shop/rotate?confirm=true")[1])["secrets"]["token"]
    cluster.refused(cluster.admin, "quorate user rotate shop --finish", "may have reached no folder")
    said(cluster, "user rotate shop --keep-old --to next")
    tokens = (deployed, lost, Proof.of(cluster.dir / "next").token)
    assert list(map(works, tokens)) == [True, False, True]
    said(cluster, "user rotate shop --finish")
    assert list(map(works, tokens)) == [False, False, True]


def a_running_command_follows_its_folder(cluster: SecureCluster) -> None:
    folder, output = cluster.add("monitor", "status"), cluster.dir / "watched"
    with output.open("w") as out, subprocess.Popen([cluster.binary, "status", "--watch", "--json", "--cluster", folder], stdin=subprocess.DEVNULL, stdout=out, stderr=out) as watch:
        try:
            wait_until("the first status", output.read_text, 60)
            said(cluster, "user rotate monitor")
            before = output.read_text().count('"alive":true')
            wait_until("the status with the new credentials", lambda: output.read_text().count('"alive":true') > before + 1, 60)
            said(cluster, "user rotate monitor --to elsewhere")
            wait_until("the refusal", lambda: "refuse the login" in output.read_text(), 60)
        finally:
            watch.kill()


def a_grant_that_outlives_its_instance_is_named(cluster: SecureCluster) -> None:
    assert "note" not in said(cluster, "redis create cache --maxmemory 16M")
    cluster.add("former", "redis@cache")
    assert "former" in said(cluster, "redis delete cache --yes")
    assert "former" in said(cluster, "redis create cache --maxmemory 16M")


def keys_in_a_file_are_named(cluster: SecureCluster) -> None:
    cluster.add("web", "s3:photos")
    cluster.add("plain", "s3:photos")
    cluster.stop_all()
    assert cluster.run(cluster.admin, f"quorate invite --admin {HOST}:{ADMIN}").returncode == 69, "nothing was sent"
    keys, config = cluster.dir / "n1/s3.keys", cluster.dir / "n1/quorate.toml"
    keys.touch(0o600)
    keys.write_text("FIRST only-for-this-test web photos\nOTHER only-for-this-test other\nSECOND only-for-this-test web\n")
    config.write_text(config.read_text().replace("[files.s3]", f'[files.s3]\nkeys = "{keys}"'))
    cluster.start_all()
    named = f"FIRST, SECOND in the file {keys} on n1"
    assert named in said(cluster, "user revoke web s3") and named in said(cluster, "user remove web")
    cluster.refused(cluster.admin, "quorate user remove web", named)
    assert "warning" not in said(cluster, "user remove plain")


def the_recovery_secret_is_replaced_only_on_request(cluster: SecureCluster) -> None:
    def secret_id() -> str:
        return str(json.loads(cluster.quorate("backup", "authority", "show", "--json"))["secret_id"])

    keep = "backup authority keep --recovery-secret-file secret"
    said(cluster, keep)
    first = secret_id()
    said(cluster, keep)
    (cluster.dir / "secret").unlink()
    cluster.refused(cluster.admin, f"quorate {keep}", "--replace")
    assert cluster.request(Proof.of(cluster.admin), ADMIN, "PUT", "/backup/authority", {"key": [7] * 32})[0] == 409
    assert secret_id() == first and not (cluster.dir / "secret").exists()
    assert f"{first} is replaced" in said(cluster, f"{keep} --replace") and secret_id() != first
    assert f"recovery secret {secret_id()}" in said(cluster, "authority rotate")


CASES = [
    a_lost_rotation_spares_the_password_in_use, a_running_command_follows_its_folder, a_grant_that_outlives_its_instance_is_named,
    keys_in_a_file_are_named, the_recovery_secret_is_replaced_only_on_request,
]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    args = parser.parse_args()
    namespaces.enter()
    record = Record()
    with SecureCluster(args.quorate, "--nodes", "1") as cluster:
        for case in CASES:
            record.case(case.__name__.replace("_", " "), case, cluster)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
