"""A production cluster's first year, on five hosts, by the manual, with a writer on every protocol.

    drill.py --quorate target/release/quorate --old OLD [--transcript FILE]    all acts; OLD is the build that the cluster begins with
    drill.py --quorate target/release/quorate --only applications,drain        these acts, on a cluster of the new build

After each act, `quorate status --strict` must succeed, and every acknowledged write is read back. An act that fails ends the drill.
It needs root, for the service user, and `setup-applications`. The hosts are namespaces, as in `interop/cluster/deploy.py`.
"""

import argparse
import logging
import os
import shutil
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import act_addresses
import act_applications
import act_credentials
import act_members
import act_upgrade
import manual
import namespaces
import wall_clock
from cluster import Record
from transcript import Transcript
from year import Year
from year_cluster import YearCluster

Act = Callable[[Year], None]
UPGRADE: dict[str, tuple[str, Act]] = {
    "hold": ("upgrade under the hold", act_upgrade.hold),
    "back": ("go back to the old build", act_upgrade.go_back),
    "finish": ("upgrade again, and finish", act_upgrade.finish),
}
ACTS: dict[str, tuple[str, Act]] = {
    "applications": ("applications run through a kill of the leader", act_applications.run),
    "first-host": ("lose host 1 with all its files", act_members.lose_first_host),
    "host": ("renumber a host", act_addresses.renumber_host),
    "site": ("renumber the site", act_addresses.renumber_site),
    "name": ("add a name", act_addresses.add_name),
    "ca": ("rotate to the company's CA", act_credentials.rotate_authority),
    "days": ("400 days pass", act_credentials.pass_days),
    "drain": ("drain a worker", act_members.drain_worker),
    "recover": ("lose two voters, and recover", act_members.lose_majority),
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", type=Path, required=True)
    parser.add_argument("--old", metavar="BINARY", type=Path, help="begin with this build, and upgrade")
    parser.add_argument("--only", metavar="ACT,...", type=lambda text: text.split(","), default=list(ACTS), help=", ".join(ACTS))
    parser.add_argument("--transcript", metavar="FILE", type=Path, help="default: transcript.txt beside the logs")
    parser.add_argument("--logs", metavar="DIR", type=Path, help="default: a new directory in /tmp")
    args = parser.parse_args()
    if unknown := set(args.only) - set(ACTS):
        parser.error(f"no such act: {', '.join(sorted(unknown))}")
    return args


def play(year: Year, title: str, act: Act) -> str:
    year.cluster.transcript.heading(title[0].upper() + title[1:])
    act(year)
    return year.check()


def commands_are_in_the_manual(cluster: YearCluster) -> None:
    pages = manual.pages()
    lacking = {words for host in cluster.hosts for line in set(host.typed) for words in manual.not_shown(line, pages)}
    assert not lacking, f"the manual does not show {sorted(lacking)}"


def stage(binary: Path, name: str) -> Path:
    """Copies a build to where the hosts install it from."""
    Path("/run", name).mkdir()
    return Path(shutil.copy(binary, f"/run/{name}/quorate"))


def leave_init_behind() -> None:
    """Returns in a child. The namespace's first process collects orphans, because Patroni takes a zombie for a running server."""
    if child := os.fork():
        while (ended := os.wait())[0] != child:
            pass
        sys.exit(os.waitstatus_to_exitcode(ended[1]))


def main(args: argparse.Namespace) -> int:
    logs = (args.logs or Path(tempfile.mkdtemp(prefix="quorate-year-", dir="/tmp"))).resolve()
    logs.mkdir(parents=True, exist_ok=True)
    logging.basicConfig(filename=logs / "clients.log", format="%(asctime)s %(name)s: %(message)s")
    print(f"the logs are in {logs}", flush=True)
    transcript = Transcript(args.transcript or logs / "transcript.txt")
    cluster = YearCluster(transcript, logs, stage(args.quorate, "new"), args.old and stage(args.old, "old"))
    year = Year(cluster)
    record = Record()
    acts = [("five hosts become a cluster", Year.begin), *(UPGRADE.values() if args.old else ()), *(ACTS[name] for name in ACTS if name in args.only)]
    for title, act in acts:
        record.case(title, play, year, title, act)
        if record.failed:
            break
    record.case("the manual shows every command", commands_are_in_the_manual, cluster)
    return int(record.close())


if __name__ == "__main__":
    arguments = parse_arguments()
    if not wall_clock.is_installed():
        if missing := [program for program in ("cc", "curl", "etcdctl", "openssl") if not shutil.which(program)] + ["root"] * (os.geteuid() != 0):
            skipped = Record()
            skipped.skip("the year", missing[0])
            sys.exit(skipped.close())
        namespaces.enter()
        leave_init_behind()
        wall_clock.install()
    sys.exit(main(arguments))
