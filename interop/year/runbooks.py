"""Causes the fault of each page in docs/runbooks, uses every block of the page, and checks the outcome.

    runbooks.py --quorate target/release/quorate [--logs DIR] [PAGE ...]

The cluster and its writers are those of `drill.py`, and every acknowledged write is read back after each page. `going-live` always runs, because the
other pages use its users and backups. The script needs root and `.ci/setup-clients runbooks`. Scripts stand in for sudo, systemctl, ssh and apt.
"""

import argparse
import logging
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
import runbook_changes
import runbook_credentials
import runbook_disks
import runbook_hosts
from cluster import Record
from drill import leave_init_behind, stage
from runbook import FOLDER, Runbook
from transcript import Transcript
from year import Year

Scenario = Callable[[Year, Runbook], None]
# The pages that change the hosts' addresses and ids come last.
PAGES: dict[str, Scenario] = {
    "going-live": runbook_changes.go_live,
    "load-balancer": runbook_changes.balance,
    "full-disk": runbook_disks.run,
    "upgrade": runbook_changes.upgrade,
    "lost-credential": runbook_credentials.run,
    "addresses": runbook_changes.renumber,
    "dead-host": runbook_hosts.run,
}


def follow(year: Year, name: str) -> str:
    year.cluster.transcript.heading(name)
    page = Runbook(name)
    PAGES[name](year, page)
    assert not page.blocks, f"these blocks were not used: {page.blocks}"
    return year.check()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", type=Path, required=True)
    parser.add_argument("--logs", metavar="DIR", type=Path, help="default: a new directory in /tmp")
    parser.add_argument("pages", metavar="PAGE", nargs="*", default=list(PAGES), help=", ".join(PAGES))
    args = parser.parse_args()
    if unknown := {*args.pages, *(page.stem for page in FOLDER.glob("*.md"))} - PAGES.keys():
        parser.error(f"no scenario for {', '.join(sorted(unknown))}")
    record = Record()
    missing = [name for name in ("curl", "etcdctl", "haproxy", "prometheus") if not shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")]
    if missing or os.geteuid() != 0:
        record.skip("the runbooks", missing[0] if missing else "root")
        return int(record.close())
    namespaces.enter()
    leave_init_behind()
    os.environ["no_proxy"] = "*"

    logs = (args.logs or Path(tempfile.mkdtemp(prefix="quorate-runbooks-", dir="/tmp"))).resolve()
    logs.mkdir(parents=True, exist_ok=True)
    logging.basicConfig(filename=logs / "clients.log", format="%(asctime)s %(name)s: %(message)s")
    print(f"the logs are in {logs}", flush=True)
    # All hosts inherit this mount, as they would share a network file system.
    namespaces.own("/mnt")
    subprocess.run(["mount", "--mkdir", "-t", "tmpfs", "tmpfs", "/mnt/backups"], check=True)
    year = Year(runbook_disks.ClusterWithDisks(Transcript(logs / "transcript.txt"), logs, stage(args.quorate, "new"), None))
    record.case("five hosts become a cluster", year.begin)
    for name in PAGES:
        if name in ("going-live", *args.pages) and not record.failed:
            record.case(name, follow, year, name)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
