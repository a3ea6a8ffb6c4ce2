"""The cluster moves to a company's CA, and certificates grow old."""

import re
import socket
import ssl
import time
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Any

import wall_clock
from cluster import wait_until
from wall_clock import DAY_S
from year import Year
from year_hosts import PATIENCE_S, Host

NEW_CA = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -addext keyUsage=critical,keyCertSign,cRLSign"
CONSTRAINTS = "nameConstraints=critical,permitted;DNS:example.com,permitted;IP:10.0.0.0/255.0.0.0"
# Nodes renew their certificates of 90 days after 45, so none expires within a step.
STEP_DAYS = 40


def fetch_admin_folder(year: Year) -> None:
    """The workstation has one already if host 1 was lost."""
    if not (year.workstation.home / "admin").exists():
        year.cluster.admin("user rotate admin --to admin")
        year.cluster.seat.send("admin", year.workstation)


def create_company_ca(host: Host) -> None:
    host.type(f"{NEW_CA} -days 7300 -subj '/O=Example/CN=Example Root' -keyout root.key -out root.pem")
    host.type(
        f"{NEW_CA} -days 1825 -subj '/O=Example/CN=Example Quorate' -CA root.pem -CAkey root.key -addext '{CONSTRAINTS}' -keyout company.key -out company.pem")
    host.type("cat root.pem >>company.pem")


def rotate_authority(year: Year) -> None:
    cluster = year.cluster
    fetch_admin_folder(year)
    create_company_ca(cluster.seat)
    cluster.admin("authority rotate --ca company.pem --ca-key company.key")
    wait_until_accepted(year, "company.pem")
    year.note("the nodes have new certificates, and the clients know only the old CA")
    year.check()
    year.note("the old CA cannot be retired while users depend on it")
    assert "shop" in cluster.admin("authority retire", status=1)
    for user in ("shop", "admin"):
        year.workstation.type(f"quorate user renew {user} --cluster {user}")
    year.check()
    cluster.admin("authority retire")
    cluster.admin("authority show")
    wait_until_accepted(year, "root.pem")
    year.note("a client that trusts only the company's root accepts every node")
    year.workstation.type("quorate user list --cluster admin")


def wait_until_accepted(year: Year, trusted: str) -> None:
    """Waits until a client that trusts only this file accepts every node."""
    context = ssl.create_default_context(cafile=year.cluster.seat.home / trusted)
    def accepts(host: Host) -> bool:
        try:
            with socket.create_connection((host.address, 8080), 30) as connection, context.wrap_socket(connection, server_hostname=host.address):
                return True
        except ssl.SSLCertVerificationError:
            return False
    wait_until(f"certificates from {trusted}", lambda: all(map(accepts, year.cluster.nodes.values())), PATIENCE_S, 1)


def wait_for_all_nodes(year: Year, what: str, condition: Callable[[Any], bool]) -> None:
    """The condition gets a node's status."""
    def holds() -> bool:
        statuses = year.cluster.statuses()
        return statuses.keys() == year.cluster.nodes.keys() and all(map(condition, statuses.values()))
    wait_until(what, holds, PATIENCE_S, 1)


def go_to_day(year: Year, day: int) -> None:
    wall_clock.set_day(day)
    year.note(f"day {day}")
    now = time.time()
    wait_for_all_nodes(year, "the new time", lambda status: abs(status["clock"]["unix_ms"] / 1000 - now) < DAY_S)
    year.cluster.admin(f"clock confirm {datetime.now(UTC):%Y-%m-%d}")
    next_step = now + (STEP_DAYS + 1) * DAY_S
    wait_for_all_nodes(year, "the nodes' renewals", lambda status: all(it["until_unix_s"] > next_step for it in status["certificates"]))


def is_announced(year: Year, user: str) -> bool:
    return re.search(rf"\b{user}\b.*\bexpire|\bexpire.*\b{user}\b", year.cluster.ask("status").stdout) is not None


def pass_days(year: Year) -> None:
    """`shop` renews when it is told to, and `admin` only after its certificate has expired."""
    cluster = year.cluster
    fetch_admin_folder(year)
    for day in range(STEP_DAYS, 321, STEP_DAYS):
        go_to_day(year, day)
    assert not is_announced(year, "shop"), "an expiry is announced 45 days ahead"
    go_to_day(year, 340)
    wait_until("the announcements", lambda: is_announced(year, "shop") and is_announced(year, "admin"), PATIENCE_S, 1)
    cluster.wait_until_healthy()
    cluster.admin("status --strict")
    token = (year.workstation.home / "shop" / "token").read_text()
    year.workstation.type("quorate user renew shop --cluster shop")
    assert (year.workstation.home / "shop" / "token").read_text() == token
    wait_until("the end of the announcement", lambda: not is_announced(year, "shop"), PATIENCE_S, 1)
    for day in (370, 400):
        go_to_day(year, day)
    year.workstation.type("openssl x509 -in admin/user.pem -noout -checkend 0", status=1)
    year.workstation.type("quorate user renew admin --cluster admin")
    year.workstation.type("quorate user list --cluster admin")
