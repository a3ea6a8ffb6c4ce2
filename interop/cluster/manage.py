#!/usr/bin/env python3
"""What the controller does for an operator: the hosts' administrators, restarts, the level, addresses and the authority.

Each guard is tested where it must refuse and where it must allow. interop/year/drill.py runs the same commands on real hosts.
"""

import argparse
import json
import shutil
import socket
import ssl
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, wait_until
from secure_cluster import ADMIN, HOST, Proof, SecureCluster

PATIENCE = 120


def allowed(cluster: SecureCluster, line: str) -> None:
    """Waits until a guard allows a command."""
    wait_until(line, lambda: cluster.run(cluster.admin, line).returncode == 0, PATIENCE, 0.5)


def is_named(cluster: SecureCluster, node: int, name: str, ca: Path | None = None) -> bool:
    context = ssl.create_default_context(cafile=ca or cluster.admin / "ca.pem")
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    try:
        with socket.create_connection((HOST, ADMIN + node - 1), 30) as plain:
            context.wrap_socket(plain, server_hostname=name).close()
    except OSError:
        return False
    return True


def a_task_is_no_administrator(cluster: SecureCluster) -> None:
    folders = [cluster.dir / f"n{node}" / "local" for node in (1, 2, 3)]
    wait_until("the hosts' folders", lambda: all(it.exists() for it in folders), PATIENCE)
    tokens = " ".join(str(it / "token") for it in folders)
    (cluster.dir / "mapper.sh").write_text(f"cat {tokens} 2>/dev/null; {cluster.binary} user list >/dev/null 2>&1 || echo refused; cat >/dev/null\n")
    (cluster.dir / "input").write_text("line\n")
    ann = cluster.add("ann", "jobs", "files")
    cluster.shell(ann, "quorate mr run --mapper 'sh ./mapper.sh' --input ./input --output ./output")
    assert [it.read_text().split() for it in (cluster.dir / "output").glob("part-*")] == [["refused"]]
    cluster.quorate("user", "remove", "ann")


def every_voter_issues_an_admin_folder(cluster: SecureCluster) -> None:
    local = cluster.dir / "n3" / "local"
    wait_until("the host's folder", local.exists, PATIENCE)
    assert local.stat().st_mode & 0o077 == 0
    assert "root@" not in cluster.quorate("user", "list")
    cluster.kill(1)
    allowed(cluster, "quorate invite --cluster n3")
    cluster.quorate("user", "add", "second", "--grant", "admin", "--cluster", "n3")
    cluster.shell(cluster.dir / "second", "quorate user list")


def a_restart_waits_for_a_node_that_is_down(cluster: SecureCluster) -> None:
    cluster.refused(cluster.admin, "quorate restart --only 3 --timeout 1", "n1 does not answer")
    cluster.refused(cluster.admin, "quorate member demote 3", "a majority of the other voters")
    cluster.refused(cluster.admin, "quorate upgrade --finish", "n1 does not answer")
    proof, port = Proof.of(cluster.admin), ADMIN + 1
    assert cluster.request(proof, port, "POST", "/restarts", {"only": [2], "timeout_s": 600})[0] == 200
    cluster.refused(cluster.admin, "quorate restart --only 3", "under way")
    cluster.quorate("restart", "--cancel")
    cluster.refused(cluster.admin, "quorate restart --cancel", "no restart is under way")
    cluster.start(1)


def a_node_checks_its_file_first(cluster: SecureCluster) -> None:
    file = cluster.dir / "n3" / "quorate.toml"
    text, pid = file.read_text(), cluster.pids()[3]
    file.write_text("rak = 1\n" + text)
    cluster.refused(cluster.admin, f"quorate serve --check --config {file}", "rak")
    cluster.refused(cluster.admin, "quorate restart --only 3", "n3 refuses to restart")
    assert cluster.request(Proof.of(cluster.admin), ADMIN + 2, "POST", "/restart/3")[0] == 409
    assert Path(f"/proc/{pid}").exists()
    file.write_text(text)
    cluster.quorate("serve", "--check", "--config", str(file))


def a_node_gets_a_new_address_and_names(cluster: SecureCluster) -> None:
    for options, cause in (
        ("--also-named '*.example'", "wildcard"), ("--not-named never.example", "not named"), ("--renumber 10.9.9.9=10.9.9.8", "names none"),
        ("--renumber 127.0.0.1=localhost,localhost=127.0.0.1", "both an old and a new"),
    ):
        cluster.refused(cluster.admin, f"quorate address --dir n3 {options}", cause)
    assert "not recorded" in cluster.shell(cluster.admin, "quorate address --dir n3 --advertise localhost --also-named 'store.corp.example,*.s3.corp.example'")
    assert "n3 is back" in cluster.quorate("restart", "--only", "3")
    wait_until("the record", lambda: not json.loads(cluster.quorate("address", "--dir", "n3", "--json"))["pending"], PATIENCE, 0.5)
    wait_until("the names", lambda: is_named(cluster, 3, "store.corp.example") and is_named(cluster, 3, "logs.s3.corp.example"), PATIENCE, 0.5)
    assert not is_named(cluster, 2, "store.corp.example")
    members = json.loads(cluster.request(Proof.of(cluster.admin), ADMIN, "GET", "/cluster")[1])["members"]
    assert members["3"]["address"].startswith("localhost:"), members
    allowed(cluster, "quorate status --strict")


def a_leader_takes_the_unused_groups_too(cluster: SecureCluster) -> None:
    cluster.quorate("node", "lead", "2")
    wait_until("the transfers", lambda: "already" in cluster.run(cluster.admin, "quorate node lead 2").stdout, PATIENCE, 0.5)
    cluster.shell(cluster.admin, "redis-cli --tls --cacert $ETCDCTL_CACERT set first use")
    groups = json.loads(cluster.request(Proof.of(cluster.admin), ADMIN + 1, "GET", "/status")[1])["groups"]
    assert [it["leader"] for it in groups if it["name"] == "views"] == [2], groups


def the_level_is_held_until_the_upgrade_is_finished(cluster: SecureCluster) -> None:
    def is_held() -> bool:
        return bool(json.loads(cluster.request(Proof.of(cluster.admin), ADMIN, "GET", "/level")[1])["is_held"])

    assert not is_held()
    (cluster.dir / "n2" / "data" / "hold-level").touch()
    cluster.kill(2)
    cluster.start(2)
    wait_until("the hold", is_held, PATIENCE)
    assert "is held" in cluster.quorate("status")
    assert "finished" in cluster.quorate("upgrade", "--finish")
    wait_until("the end of the hold", lambda: not is_held(), PATIENCE)
    assert not (cluster.dir / "n2" / "data" / "hold-level").exists()


def company_ca(cluster: SecureCluster, name: str, *extensions: str) -> str:
    """Makes an intermediate CA below a root, and returns the options that name it."""
    for own, options in (("root", ["-addext", "keyUsage=critical,keyCertSign"]), (name, ["-CA", "root.pem", "-CAkey", "root.key", *(word for it in extensions for word in ("-addext", it))])):
        command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={own} -keyout {own}.key -out {own}.pem"
        subprocess.run([*command.split(), *options], cwd=cluster.dir, check=True, capture_output=True)
    with (cluster.dir / f"{name}.pem").open("a") as chain:
        chain.write((cluster.dir / "root.pem").read_text())
    return f"--ca {name}.pem --ca-key {name}.key"


def a_ca_is_tried_and_a_rotation_is_abandoned(cluster: SecureCluster) -> None:
    signs = "keyUsage=critical,keyCertSign"
    for extensions, cause in (
        ((), "keyCertSign"), ((signs, "extendedKeyUsage=serverAuth"), "clientAuth"), ((signs, "nameConstraints=critical,permitted;DNS:other.example"), "do not permit"),
    ):
        cluster.refused(cluster.admin, "quorate authority rotate " + company_ca(cluster, "bad", *extensions), cause)
    cluster.refused(cluster.admin, "quorate authority abandon", "not being replaced")
    old = Path(shutil.copy(cluster.admin / "ca.pem", cluster.dir / "old.pem"))
    good = company_ca(cluster, "company", signs, "nameConstraints=critical,permitted;DNS:corp.example,permitted;DNS:localhost")
    cluster.shell(cluster.admin, f"quorate authority rotate {good}")
    wait_until("the new certificate", lambda: is_named(cluster, 1, HOST, cluster.dir / "company.pem"), PATIENCE, 0.5)
    assert is_named(cluster, 1, HOST, old)
    cluster.shell(cluster.admin, "quorate user renew second --to second; quorate authority abandon")
    cluster.shell(cluster.dir / "second", "etcdctl put after abandon")
    assert is_named(cluster, 1, HOST, old)

    cluster.shell(cluster.admin, f"quorate authority rotate {good}")
    cluster.quorate("user", "grant", "admin", "etcd")
    wait_until("a refusal that names only the user", lambda: "renew`: admin\n" in cluster.run(cluster.admin, "quorate authority retire").stderr, PATIENCE, 0.5)
    cluster.quorate("user", "renew", "admin")
    allowed(cluster, "quorate authority retire")
    wait_until("the end of the old CA", lambda: not is_named(cluster, 3, HOST, old) and is_named(cluster, 3, HOST, cluster.dir / "company.pem"), PATIENCE, 0.5)
    allowed(cluster, "quorate kv put after retire --cluster n2")


def a_host_that_stops_voting_loses_its_administrator(cluster: SecureCluster) -> None:
    proof = Proof((cluster.dir / "n3" / "local" / "token").read_text().strip())
    assert cluster.request(proof, ADMIN, "GET", "/users")[0] == 200
    allowed(cluster, "quorate member demote 3")
    wait_until("the refusal", lambda: cluster.request(proof, ADMIN, "GET", "/users")[0] == 401, PATIENCE, 0.5)
    cluster.quorate("config", "set", "voters", "3")
    wait_until("a new token", lambda: cluster.run(cluster.admin, "quorate user list --cluster n3").returncode == 0, PATIENCE, 0.5)
    cluster.refused(cluster.admin, "quorate member demote 3", "the setting `voters` is 3")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    args = parser.parse_args()
    namespaces.enter()
    record = Record()
    with SecureCluster(args.quorate) as cluster:
        for case in (
            a_task_is_no_administrator, every_voter_issues_an_admin_folder, a_restart_waits_for_a_node_that_is_down, a_node_checks_its_file_first, a_node_gets_a_new_address_and_names,
            a_leader_takes_the_unused_groups_too, the_level_is_held_until_the_upgrade_is_finished, a_ca_is_tried_and_a_rotation_is_abandoned, a_host_that_stops_voting_loses_its_administrator,
        ):
            record.case(case.__name__.replace("_", " "), case, cluster)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
