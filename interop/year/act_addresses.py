"""Addresses and names change."""

import socket
import ssl
import subprocess
from functools import partial
from pathlib import Path

from cluster import wait_until
from year import Year

NEW_SUBNET = "10.0.1"
NAME = "quorate.example.com"


def renumber_host(year: Year) -> None:
    host = year.cluster.voters[3]
    host.renumber(f"{year.cluster.subnet}.33")
    host.type(f"sudo quorate address --advertise {host.address}")
    host.type("sudo systemctl restart quorate")


def renumber_site(year: Year) -> None:
    cluster = year.cluster
    moves = {host: host.address.replace(cluster.subnet, NEW_SUBNET) for host in cluster.nodes.values()}
    pairs = ",".join(f"{host.address}={address}" for host, address in moves.items())
    for host in moves:
        host.type("sudo systemctl stop quorate")
    year.workstation.type(f"sudo ip address flush dev bridge && sudo ip address add {NEW_SUBNET}.254/24 dev bridge")
    cluster.subnet = NEW_SUBNET
    for host, address in moves.items():
        host.renumber(address)
        host.type(f"sudo quorate address --renumber {pairs}")
    for host in moves:
        host.type("sudo systemctl start quorate")
    cluster.wait_until_healthy()
    year.note("the users' folders list only old addresses")
    for user in (folder.parent.name for folder in sorted(year.workstation.home.glob("*/user.json"))):
        year.workstation.send(user, cluster.seat)
        cluster.admin(f"user renew {user} --to {user}")
        cluster.seat.send(user, year.workstation)
        year.workstation.type(f"quorate status --cluster {user}")


def has_name(address: str, folder: Path) -> bool:
    context = ssl.create_default_context(cafile=folder / "ca.pem")
    try:
        with socket.create_connection((address, 8080), 10) as link, context.wrap_socket(link, server_hostname=NAME):
            return True
    except ssl.SSLCertVerificationError:
        return False


def add_name(year: Year) -> None:
    """The name leads to each voter in turn, as a load balancer's does."""
    cluster = year.cluster
    names = Path("/run/names")
    names.write_text(f"{cluster.seat.address} {NAME}\n")
    subprocess.run(["mount", "--bind", names, "/etc/hosts"], check=True)
    for writer in year.writers:
        try:
            writer.missing(NAME, writer.acknowledged[-1:])
        except Exception:  # noqa: BLE001, S112  Each client has its own errors.
            continue
        raise AssertionError(f"the client of {writer.kind.name} accepts a name that no certificate has")
    year.note(f"every client refuses the name {NAME}")

    for host in cluster.nodes.values():
        host.type(f"sudo quorate address --also-named {NAME}")
    cluster.admin("restart")
    cluster.wait_until_healthy()
    for host in cluster.voters.values():
        names.write_text(f"{host.address} {NAME}\n")
        wait_until("the new certificate", partial(has_name, host.address, year.writers[0].folder), 15, 0.5)
        for writer in year.writers:
            assert not writer.missing(NAME, writer.acknowledged[-3:])
    year.note(f"every client reads from every voter under the name {NAME}")
