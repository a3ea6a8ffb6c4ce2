"""The cluster moves to a company's CA, and its certificates grow old."""

import os
import re
import ssl
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from tests.harness import User, eventually, faults, wait_until
from tests.manual.hosts import RECOVERY_S, PackagedCluster

from .shop import Shop

NEW_CA = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -addext keyUsage=critical,keyCertSign,cRLSign"
CONSTRAINTS = "nameConstraints=critical,permitted;DNS:example.com,permitted;IP:10.0.0.0/255.0.0.0"
COMPANY_CA = f"""{NEW_CA} -days 7300 -subj '/O=Example/CN=Example Root' -keyout root.key -out root.pem
{NEW_CA} -days 1825 -subj '/O=Example/CN=Example Quorate' -CA root.pem -CAkey root.key -addext '{CONSTRAINTS}' -keyout company.key -out company.pem
cat root.pem >>company.pem"""
DAY_S = 86_400
# Nodes renew their certificates of 90 days after 45, so none expires within a step.
STEP_DAYS = 40


def rotate_authority(cluster: PackagedCluster, shop: Shop) -> None:
    def wait_until_accepted(trusted: str) -> None:
        client = User(ca=cluster.seat.dir / trusted)
        eventually(lambda: [client.socket("admin", node).close() for node in cluster], ssl.SSLCertVerificationError, seconds=RECOVERY_S)

    cluster.seat.type_block(COMPANY_CA)
    cluster.quorate("authority rotate --ca company.pem --ca-key company.key")
    wait_until_accepted("company.pem")
    # The clients still know only the old CA.
    shop.check()
    assert "shop" in cluster.quorate("authority retire", code=1)
    with shop.refused():
        for user in ("shop", "admin"):
            cluster.workstation.type(f"quorate user renew {user} --cluster {user}")
        shop.check()
        cluster.quorate("authority retire")
        cluster.quorate("authority show")
        wait_until_accepted("root.pem")
    cluster.workstation.type("quorate user list --cluster admin")


def go_to_day(cluster: PackagedCluster, day: int) -> None:
    def wait_for_all_nodes(what: str, condition: Callable[[Any], bool]) -> None:
        wait_until(what, lambda: all(map(condition, eventually(cluster.statuses).values())), RECOVERY_S)

    faults.set_clock(Path(os.environ["WALL_CLOCK_FILE"]), day * DAY_S)
    now = time.time()
    wait_for_all_nodes("the new time", lambda status: abs(status["clock"]["unix_ms"] / 1000 - now) < DAY_S)
    cluster.quorate(f"clock confirm {datetime.now(UTC):%Y-%m-%d}")
    wait_for_all_nodes("the renewals", lambda status: all(it["until_unix_s"] > now + (STEP_DAYS + 1) * DAY_S for it in status["certificates"]))


def pass_400_days(cluster: PackagedCluster, shop: Shop) -> None:
    """`shop` renews when it is told to, and `admin` only after its certificate has expired."""

    def is_announced(user: str) -> bool:
        return re.search(rf"\b{user}\b.*\bexpire|\bexpire.*\b{user}\b", cluster.ask("status").stdout) is not None

    shop.is_clock_ahead = True
    # S3 refuses a request that was signed before a jump.
    with shop.refused():
        for day in range(STEP_DAYS, 321, STEP_DAYS):
            go_to_day(cluster, day)
        assert not is_announced("shop"), "an expiry is announced 45 days ahead"
        go_to_day(cluster, 340)
        wait_until("the announcements", lambda: is_announced("shop") and is_announced("admin"), RECOVERY_S)
        cluster.wait_until_healthy()
        token = shop.user.reloaded().token
        cluster.workstation.type("quorate user renew shop --cluster shop")
        assert shop.user.reloaded().token == token
        wait_until("the end of the announcement", lambda: not is_announced("shop"), RECOVERY_S)
        for day in (370, 400):
            go_to_day(cluster, day)
    cluster.workstation.type("openssl x509 -in admin/user.pem -noout -checkend 0", code=1)
    cluster.workstation.type("quorate user renew admin --cluster admin")
    cluster.workstation.type("quorate user list --cluster admin")
