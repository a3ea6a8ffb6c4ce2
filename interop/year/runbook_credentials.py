"""The runbook for a lost credential."""

import json
import shutil

from cluster import wait_until
from runbook import Runbook, type_block
from runbook_changes import SECRETS
from year import Year
from year_cluster import FIRST_ADMIN
from year_hosts import PATIENCE_S

USERS = ("admin", "ann", "batch", "prometheus", "shop", "web")


def wait_for_token(year: Year, folder: str, status: str) -> None:
    """Waits until all nodes give this HTTP status to the token in a folder."""
    request = f'curl --silent --output /dev/null --write-out "%{{http_code}}" --cacert {folder}/ca.pem --oauth2-bearer "$(cat {folder}/token)"'
    lines = [f"{request} https://{host.address}:8080/status" for host in year.cluster.nodes.values()]
    wait_until(f"{status} for {folder}", lambda: all(year.cluster.seat.run(line).stdout == status for line in lines), PATIENCE_S, 1)


def lose_folders(year: Year, page: Runbook) -> None:
    wait_for_token(year, "web", "200")
    page.type("A user's folder is lost or has leaked", year.cluster.seat)
    wait_for_token(year, "web", "401")
    wait_for_token(year, "web-new", "200")
    shutil.rmtree(year.cluster.seat.path(FIRST_ADMIN))
    assert "shop" in page.type("The administrator's folder is lost", year.cluster.voters[2])


def expire_certificate(year: Year, page: Runbook) -> None:
    """The cluster issues no certificate for less than a day, so this one is signed here. In `act_credentials.py`, one of its own expires."""
    year.cluster.admin("user add batch --grant etcd")
    year.cluster.seat.send("batch", year.workstation)
    year.workstation.type("openssl x509 -in batch/user.pem -signkey batch/user.key -days 0 -out expired.pem && mv expired.pem batch/user.pem")
    put = ". batch/env && etcdctl --command-timeout 3s put batch done"
    wait_until("the expiry", lambda: year.workstation.run("openssl x509 -in batch/user.pem -noout -checkend 0").returncode == 1, PATIENCE_S, 1)
    assert year.workstation.run(put).returncode != 0
    page.type("A certificate has expired", year.workstation)
    year.workstation.type(put)


def leak_invitation(year: Year, page: Runbook) -> None:
    cluster = year.cluster
    invitation = cluster.admin("invite --json")
    token_id = str(json.loads(invitation)["id"])
    assert token_id in page.type("A token for joining has leaked", cluster.seat, values={"TOKEN_ID": token_id})
    refused = year.workstation.run(f"quorate join {json.loads(invitation)['token']} --dir refused --no-start")
    assert refused.returncode != 0 and "token" in refused.stderr, refused


def replace_authority(year: Year, page: Runbook) -> None:
    heading = "A voter's disk was stolen"
    seat = year.cluster.seat
    seat.type("sudo cp -r /var/lib/quorate/local old-local")
    old_ca = (seat.home / "shop/ca.pem").read_text()
    page.type(heading, seat)
    verify = "quorate backup verify --repository /mnt/backups/site --password-file password"
    assert "password" in year.workstation.run(verify).stderr
    for secret in SECRETS:
        shutil.move(seat.home / f"new-{secret}", year.workstation.home / secret)
    year.workstation.type(verify)
    page.type(heading, seat)
    rotate = page.take(heading)
    for user in USERS:
        type_block(seat, rotate, {"shop": user})
    shutil.copytree(seat.home / "shop-rotated", year.writers[0].folder, dirs_exist_ok=True)
    wait_for_token(year, "shop", "401")
    year.check()
    page.type(heading, seat)
    # A credential's token and its S3 key end together.
    wait_for_token(year, "old-local", "401")
    renew = page.take(heading)
    for user in USERS:
        type_block(seat, renew, {"shop": user})
        assert old_ca not in (seat.home / f"{user}-rotated/ca.pem").read_text()
    shutil.copytree(seat.home / "shop-rotated", year.writers[0].folder, dirs_exist_ok=True)


def run(year: Year, page: Runbook) -> None:
    lose_folders(year, page)
    expire_certificate(year, page)
    leak_invitation(year, page)
    replace_authority(year, page)
