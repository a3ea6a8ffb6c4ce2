"""Causes a fault for each finding of the health model, on hosts that `quorate init` and `join` have made, and prints a table.

    findings.py --quorate target/release/quorate [--load-seconds 600] [CASE ...]

`quorate status`, the dashboard and the metrics must name the finding, and drop it once the fault has ended. The table has the times.
Three findings need a planted fault, and are checked where it is planted: `group_parked` in containment/panics.py, `replicas_differ` in
divergence.py, and `recent_failure` in supervision.py.
"""

import argparse
import contextlib
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from findings_site import VOTERS, Site

# Importing `findings_site` has put the harness on the path.
import namespaces  # isort: skip
from browser import Browser  # isort: skip
from cluster import Record, wait_until  # isort: skip

PATIENCE_S, NAMED_WITHIN_S, DAY_S = 120, 60, 86_400
Fault = Callable[[Site], Iterator[None]]
PROTOCOLS = ("zookeeper", "etcd", "redis", "s3", "webhdfs", "jobs", "guests", "node")


def one_voter_is_wanted(site: Site) -> Iterator[None]:
    assert site.run("status", "--strict").returncode == 0, "a deliberate single voter is only advice"
    yield
    site.quorate("config", "set", "voters", "3")


def two_of_three_voters_exist(site: Site) -> Iterator[None]:
    site.join(2)
    yield
    assert site.run("status", "--strict").returncode == 1
    site.join(3)
    site.use_all_services()


def there_is_no_backup(site: Site) -> Iterator[None]:
    yield
    site.quorate("backup", "--repository", site.dir / "backups", "--password-file", site.admin / "token")


def the_repository_is_read_only(site: Site) -> Iterator[None]:
    repository = site.dir / "backups"
    site.quorate("backup", "schedule", "set", "--repository", repository, "--password-file", site.admin / "token", "--every", "1d", "--wait")
    subprocess.run(["mount", "--bind", "-o", "ro", repository, repository], check=True)
    site.run("backup", "schedule", "run")
    yield
    subprocess.run(["umount", "--lazy", repository], check=True)
    site.quorate("backup", "schedule", "run")


def a_voter_is_killed(site: Site) -> Iterator[None]:
    assert site.health(1)["tolerance"]["hosts"] == 1
    site.kill(3)
    yield
    assert site.health(1)["tolerance"]["hosts"] == 0
    site.start(3)


def two_voters_are_killed(site: Site) -> Iterator[None]:
    site.kill(2)
    site.kill(3)
    yield
    site.start(2)
    site.start(3)


def the_log_hangs(site: Site) -> Iterator[None]:
    hang = site.home(3) / "data" / "log" / "hang"
    hang.touch()
    site.quorate("kv", "put", "hanging", "disk")
    yield
    assert not any(site.is_ready(3, it) for it in PROTOCOLS) and site.is_ready(1, "s3")
    uptime_ms = site.status(2)["uptime_ms"]
    refused = site.run("restart", "--only", "2", "--timeout", "10")
    hang.unlink()
    assert refused.returncode != 0 and "disk" in refused.stdout + refused.stderr and site.status(2)["uptime_ms"] > uptime_ms, refused


def a_link_is_cut(site: Site) -> Iterator[None]:
    site.network.part(2, 3)
    yield
    assert site.health(1)["tolerance"]["hosts"] == 0
    site.network.join(2, 3)


def large_packets_are_dropped(site: Site) -> Iterator[None]:
    namespaces.ip("link", "set", "cable3", "mtu", "600")
    yield
    namespaces.ip("link", "set", "cable3", "mtu", "1500")


def host_3_is_isolated(site: Site) -> Iterator[None]:
    assert all(site.is_ready(3, it) for it in PROTOCOLS)
    site.network.part(1, 3)
    site.network.part(2, 3)
    yield
    assert not any(site.is_ready(3, it) for it in PROTOCOLS)
    site.network.join(1, 3)
    site.network.join(2, 3)


def host_3_starts_alone(site: Site) -> Iterator[None]:
    site.kill(3)
    site.network.part(1, 3)
    site.network.part(2, 3)
    site.start(3)
    yield
    site.network.join(1, 3)
    site.network.join(2, 3)


def host_3_has_an_empty_directory(site: Site) -> Iterator[None]:
    data, aside = site.home(3) / "data", site.home(3) / "aside"
    site.kill(3)
    data.rename(aside)
    subprocess.run(["umount", "--lazy", site.home(3) / "chunks"], check=True)
    identity = json.loads((aside / "identity.json").read_text())
    (data / "log").mkdir(parents=True)
    (data / "identity.json").write_text(json.dumps(identity | {"incarnation": identity["incarnation"] ^ 1}))
    site.start(3)
    yield
    site.kill(3)
    shutil.rmtree(data)
    aside.rename(data)
    site.mount_chunks(3)
    site.start(3)


def a_clock_is_40_days_ahead(site: Site) -> Iterator[None]:
    site.set_clock(2, 40 * DAY_S)
    yield
    site.set_clock(2, 0)


def all_clocks_jump(site: Site) -> Iterator[None]:
    for host in VOTERS:
        site.set_clock(host, 2 * DAY_S)
    yield
    for host in VOTERS:
        site.set_clock(host, 0)


def the_disk_is_full(site: Site) -> Iterator[None]:
    subprocess.run(["mount", "-o", f"remount,size={shutil.disk_usage(site.home(3)).used + (1 << 20)}", site.home(3)], check=True)
    # The log has allocated its next segments already.
    while site.status(3)["room"] == "enough":
        site.run("bench", "zk", "--size", "500000", "--keys", "2", "--clients", "2", "--warmup", "0", "--seconds", "1")
    yield
    subprocess.run(["mount", "-o", "remount,size=8G", site.home(3)], check=True)


def a_disk_for_chunks_is_unmounted(site: Site) -> Iterator[None]:
    subprocess.run(["umount", "--lazy", site.home(3) / "chunks"], check=True)
    site.upload(3, "/meanwhile", 3)
    yield
    site.mount_chunks(3)


def the_only_replica_is_lost(site: Site) -> Iterator[None]:
    disk = site.dir / "disk3"
    before = set(disk.iterdir())
    # The master may choose another host.
    for number in itertools.takewhile(lambda _: set(disk.iterdir()) <= before, range(50)):
        site.upload(3, f"/single/{number}", 1)
    site.kill(3)
    yield
    site.start(3)
    site.quorate("fs", "rm", "-r", "--skip-trash", "/single")


def redis_cannot_start(site: Site) -> Iterator[None]:
    directory = site.home(3) / "data" / "redis"
    subprocess.run(["mount", "--bind", "-o", "ro", directory, directory], check=True)
    os.kill(site.status(3)["redis"]["pid"], signal.SIGKILL)
    yield
    assert not site.is_ready(3, "redis") and site.is_ready(3, "s3")
    subprocess.run(["umount", "--lazy", directory], check=True)


def etcd_is_nearly_full(site: Site) -> Iterator[None]:
    site.quorate("config", "set", "etcd.quota_bytes", "128K")
    site.quorate("kv", "put", "large", "x" * 110_000)
    yield
    site.quorate("config", "unset", "etcd.quota_bytes")


def etcd_is_full(site: Site) -> Iterator[None]:
    site.quorate("config", "set", "etcd.quota_bytes", "64K")
    wait_until("a refused put", lambda: site.run("kv", "put", "more", "x" * 70_000).returncode != 0, PATIENCE_S)
    yield
    site.quorate("config", "unset", "etcd.quota_bytes")
    site.quorate("kv", "alarm", "disarm")


def a_certificate_is_overwritten(site: Site) -> Iterator[None]:
    (site.home(3) / "metrics.pem").write_text("no certificate")
    yield
    site.issue(3, DAY_S * 365)


def a_certificate_ends(site: Site) -> Iterator[None]:
    site.issue(3, 15)
    yield
    site.issue(3, DAY_S * 365)


def a_user_expires_soon(site: Site) -> Iterator[None]:
    site.quorate("user", "add", "brief", "--grant", "status", "--days", "1")
    yield
    site.quorate("user", "remove", "brief")


def the_scrub_is_too_slow(site: Site) -> Iterator[None]:
    site.quorate("config", "set", "files.scrub_bytes_per_second", "64K")
    site.quorate("config", "set", "files.scrub_period_ms", "10s")
    yield
    site.quorate("config", "unset", "files.scrub_period_ms")
    site.quorate("config", "unset", "files.scrub_bytes_per_second")


def the_level_is_held(site: Site) -> Iterator[None]:
    site.quorate("upgrade", "--hold")
    yield
    site.quorate("upgrade", "--finish")


# Each row is a fault, the findings that it must cause, and the host that is asked. The first two grow the cluster.
FAULTS: list[tuple[Fault, set[str], int]] = [
    (one_voter_is_wanted, {"few_voters"}, 1),
    (two_of_three_voters_exist, {"voters_missing"}, 1),
    (there_is_no_backup, {"backup_old"}, 1),
    (the_repository_is_read_only, {"backup_failing"}, 1),
    (a_voter_is_killed, {"node_down", "redundancy_low"}, 1),
    (two_voters_are_killed, {"no_majority", "no_leader"}, 1),
    (the_log_hangs, {"disk_hangs"}, 1),
    (a_link_is_cut, {"link_down"}, 1),
    (large_packets_are_dropped, {"link_down"}, 1),
    (host_3_is_isolated, {"no_majority"}, 3),
    (host_3_starts_alone, {"not_serving"}, 3),
    (host_3_has_an_empty_directory, {"node_rejected"}, 1),
    (a_clock_is_40_days_ahead, {"clock_wrong"}, 1),
    (all_clocks_jump, {"expiry_paused"}, 1),
    (the_disk_is_full, {"disk_full"}, 1),
    (a_disk_for_chunks_is_unmounted, {"disk_failed"}, 1),
    (the_only_replica_is_lost, {"data_unavailable"}, 1),
    (redis_cannot_start, {"component_down"}, 1),
    (etcd_is_nearly_full, {"nearly_full"}, 1),
    (etcd_is_full, {"writes_refused"}, 1),
    (a_certificate_is_overwritten, {"certificate_refused"}, 1),
    (a_certificate_ends, {"certificate_expired"}, 1),
    (a_user_expires_soon, {"certificate_expires"}, 1),
    (the_scrub_is_too_slow, {"scrub_late"}, 1),
    (the_level_is_held, {"level_held"}, 1),
]


def views(site: Site, page: Any, host: int) -> list[set[str]]:
    """The names in `quorate status`, in the metrics and on the dashboard."""
    shown = page.run("[...document.querySelectorAll('[data-finding]')].map((it) => it.dataset.finding)")
    return [site.names_in_status(host), site.names_in_metrics(host), set(shown)]


def run_fault(site: Site, browser: Browser, fault: Fault, names: set[str], host: int) -> str:
    with browser.page() as page, contextlib.closing(fault(site)) as steps:  # type: ignore[type-var]
        page.call("Security.setIgnoreCertificateErrors", ignore=True)
        page.call("Network.enable")
        page.call("Network.setExtraHTTPHeaders", headers={"Authorization": f"Bearer {site.token}"})
        page.go(f"https://{site.address(host)}/")
        page.wait("the page", "document.querySelector('#nodes .pill')", PATIENCE_S)
        next(steps)
        began = time.monotonic()
        try:
            wait_until(f"the findings {names}", lambda: all(names <= it for it in views(site, page, host)), NAMED_WITHIN_S, 0.5)
            named_s = time.monotonic() - began
        except AssertionError as error:
            error.add_note(f"status, metrics and dashboard: {views(site, page, host)}; {page.problems}")
            raise
        finally:
            cause = next((it["cause"] for it in site.health(host)["findings"] if it["name"] in names), None)
            next(steps, None)
        wait_until(f"the end of {names}", lambda: not any(names & it for it in views(site, page, host)), PATIENCE_S, 0.5)
    if len(site.processes) == len(VOTERS):
        wait_until("a strict status", lambda: site.run("status", "--strict").returncode == 0, PATIENCE_S, 0.5)
    return f"{', '.join(sorted(names))} after {named_s:.0f} s: {cause}"


def full_load_raises_no_error(site: Site, seconds: int) -> str:
    script = '. "$0/env"; . "$0/s3.env"; exec "$@"'
    words = ["--seconds", str(seconds), "--warmup", "0", "--clients", "32", "--keys", "10000", "--json"]
    site.quorate("fs", "mkdir", "/bench")
    loads = [subprocess.Popen(["bash", "-c", script, site.admin, site.binary, "bench", *it, *words], stdout=subprocess.PIPE) for it in (["zk"], ["kv"], ["redis"], ["s3", "--bucket", "bench"])]
    seen: dict[str, set[str]] = {"error": set(), "warning": set(), "advice": set()}
    while any(load.poll() is None for load in loads):
        for finding in site.health(1)["findings"]:
            seen[finding["severity"]].add(f"{finding['name']}: {finding['cause']}")
        time.sleep(1)
    rates = [round(json.loads(load.communicate()[0].splitlines()[-1])["operations_per_second"]) for load in loads]
    assert all(rates) and not seen["error"], (rates, seen)
    return f"{seconds} s at {rates} requests a second; warnings: {sorted(seen['warning'])}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--load-seconds", type=int, default=0)
    parser.add_argument("cases", nargs="*", metavar="CASE", help="a part of a function's name")
    args, record = parser.parse_args(), Record()
    namespaces.enter()
    with Site(str(Path(args.quorate).resolve())) as site, Browser() as browser:
        for number, (fault, names, host) in enumerate(FAULTS):
            if number < 2 or not args.cases or any(it in fault.__name__ for it in args.cases):
                record.case(fault.__name__.replace("_", " "), run_fault, site, browser, fault, names, host)
        if args.load_seconds:
            record.case("full load raises no error", full_load_raises_no_error, site, args.load_seconds)
        if record.failed:
            print(site.run("status", "--raft").stdout)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
