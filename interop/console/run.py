"""Every action of the dashboard in Chromium, on a cluster from `init`: as submitted, as its command line, and where it must be refused.

    run.py --quorate target/release/quorate
"""

import argparse
import re
import sys
from collections.abc import Callable
from pathlib import Path

sys.path += [str(Path(__file__).resolve().parents[1] / folder) for folder in ("harness", "cluster")]
import buckets
import charts
import guards
import management
import namespaces
from browser import Browser
from cluster import Record
from driver import Console
from user_cluster import UserCluster

Case = Callable[[Console], str | None]
ACTIONS: dict[str, Case] = {
    "buckets": buckets.life_of_a_bucket,
    "users": management.users,
    "Redis instances": management.redis_instances,
    "settings": management.settings,
    "nodes": management.nodes,
    "backups": management.backups,
}
# Later cases use what earlier ones have stored and sent.
OTHERS: dict[str, Case] = {
    "pages of objects, and odd keys": buckets.pages_and_odd_keys,
    "bad input about buckets": buckets.bad_input,
    "a stored page is saved, not shown": buckets.stored_page_is_only_saved,
    "a user with scoped grants for S3": buckets.scoped_user,
    "a user who may only manage nodes": guards.with_a_narrow_grant,
    "every action without its grant": guards.without_the_grant,
    "every action from another origin": guards.from_another_origin,
    "every action with half a session": guards.with_half_a_session,
    "events": charts.events,
    "the audit log": charts.audit_log,
    "charts": charts.charts,
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--only", metavar="PATTERN", default="", help="run the cases whose names match")
    arguments = parser.parse_args()
    namespaces.enter()
    record = Record()
    cases = [(f"{name}: {how}", case, how != "submitted") for name, case in ACTIONS.items() for how in ("submitted", "by the command shown")]
    cases += [(name, case, False) for name, case in OTHERS.items()]
    with UserCluster(arguments.quorate) as cluster, Browser() as browser:
        console = Console(cluster, browser)
        console.log_in(cluster.admin)
        for name, case, uses_shell in cases:
            if re.search(arguments.only, name):
                console.uses_shell = uses_shell
                record.case(name, case, console)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
