"""Plays a schedule on three voters and two workers under load, and judges the outcome."""

import collections
import contextlib
import functools
import heapq
import itertools
import random
import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from botocore.exceptions import ClientError
from kazoo.exceptions import KazooException

from tests.files.chunks import wait_for_layout
from tests.harness import PATIENCE_S, QUORATE, Cluster, Node, Refused, background, eventually, expect_error, faults, step
from tests.workloads import EtcdLoad, FilesLoad, JobsLoad, Loads, RedisLoad, S3Load, ZooKeeperLoad
from tests.workloads.guests import GuestLoad

from .duties import services_due
from .operating import Operator
from .schedule import Event, parse
from .site import Failure, Site

WORKLOADS = (
    functools.partial(ZooKeeperLoad, name="zookeeper"),
    functools.partial(EtcdLoad, name="etcd"),
    functools.partial(RedisLoad, name="redis"),
    functools.partial(RedisLoad, name="queue", instance="queue"),
    functools.partial(FilesLoad, name="files", large_bytes=300_000),
    functools.partial(S3Load, name="objects"),
    functools.partial(JobsLoad, name="jobs"),
    functools.partial(GuestLoad, name="guest"),
)
HOST_FAULTS: dict[str, faults.Fault] = {
    "killed": faults.killed,
    "cut": faults.cut,
    "frozen": faults.frozen,
    "partitioned": faults.partitioned,
    "one-link-cut": lambda node: faults.partitioned(node, *node.cluster.others(node)[:1]),
    "full-disk": faults.full_disk,
    "hanging-disk": faults.hanging_disk,
}
# With small segments, a few minutes include snapshots and the end of a full disk's reserve.
CONFIG = {"segment_bytes": 4 << 20, "log_reserve_bytes": 1 << 20, "digest_interval_ms": 3000, "jobs.slots": 1, "files.code_after_ms": 3000}
COLD = random.Random(1).randbytes(2 << 20)


def soak(schedule: str, binary: Path = QUORATE, patience_s: float = PATIENCE_S) -> None:
    print(f"\nThe schedule, for --schedule FILE:\n{schedule}")
    events = parse(schedule)
    expect_error("rejected by a member.*this node was removed")
    with Cluster(3, 2, binary=binary, clocks=True, disks=True, config=CONFIG) as cluster:
        cluster.quorate("redis create queue --maxmemory 32M --shards 2")
        store_stripes(cluster)
        loads = Loads(cluster, WORKLOADS, nodes=cluster.voters[:2], roaming=True, pause_s=1.5, timeout_s=5)
        for load in loads:
            # A full disk or a rotation makes a node refuse. The client must still make progress.
            load.transient += (Refused, ClientError, KazooException)
            load.patience_s = patience_s
        run = Run(Site(cluster), loads)
        with loads, run.observed():
            run.play(events)
            run.settle()
        assert cluster.admin.webhdfs().get("/cold") == COLD
        with step("no job is left"):
            eventually(lambda: assert_no_jobs(cluster))
        with step("the last backup is restored"):
            run.restore()


def store_stripes(cluster: Cluster) -> None:
    """The schedule's faults, drains and removals then also meet coded data."""
    with step("a file is coded, and read with a host away"):
        cluster.admin.webhdfs().put("/cold", COLD)
        wait_for_layout(cluster, "2+2", 2.1)
        [block] = cluster.admin.json("fs stat /cold")[0]["blocks"]
        with faults.killed(cluster[max(block["nodes"])]):
            assert cluster.admin.webhdfs().get("/cold") == COLD
        cluster.wait_until_healthy()


def assert_no_jobs(cluster: Cluster) -> None:
    assert not any(node.status()["jobs"]["running"] for node in cluster), cluster.quorate("mr list")


class Run:
    def __init__(self, site: Site, loads: Loads) -> None:
        self.site, self.cluster, self.loads, self.operator = site, site.cluster, loads, Operator(site)
        self.clocks_ahead_s: dict[Node, int] = {}
        self._agenda: list[tuple[float, int, Callable[[], None]]] = []
        self._order = itertools.count()

    @contextlib.contextmanager
    def observed(self) -> Iterator[None]:
        """Follows the roles, and describes the cluster after a failure."""
        has_ended = False

        def follow() -> None:
            while not has_ended:
                self.site.refresh()
                voters = self.site.having("voter")
                # With fewer than three voters, one wrong clock can set the cluster's time.
                if len(voters) < 3 and any(self.clocks_ahead_s.get(node) for node in voters):
                    expect_error("the cluster's time has jumped")
                time.sleep(1)

        following = background(follow)
        try:
            yield
        except Exception as error:
            self.site.note(f"FAILED: {error}")
            print(f"unfinished: {[it for command, it in self.operator.commands.items() if not command.done()]}")
            print(self.cluster.admin.run("set +e; quorate status --raft --workers; quorate view list; quorate guest list; quorate mr list | grep -v succeeded").stdout)
            self.operator.give_up()
            raise
        finally:
            has_ended = True
            following.result()
            for load in self.loads:
                kinds = collections.Counter(re.sub(r"\d[\d.:]{3,}|\S*[/?]\S*", "", it.text)[:160] for it in load.errors)
                print(f"the errors of {load.name}: {dict(kinds)}")

    def at(self, second: float, act: Callable[[], None]) -> None:
        heapq.heappush(self._agenda, (second, next(self._order), act))

    def play(self, events: list[Event]) -> None:
        """The schedule's time stands still during a check, so a slow machine only takes longer."""
        for event in events:
            self.at(event.second, functools.partial(self.begin, event))
        now = 0.0
        while self._agenda:
            second, _, act = heapq.heappop(self._agenda)
            time.sleep(second - now)
            now = second
            self.operator.unfinished()
            act()

    def begin(self, event: Event) -> None:
        match event.text.split():
            case ["check"]:
                self.check()
            case ["wrong-clock", name, ahead_s, "for", seconds] if node := self.site.find(name):
                self.set_clock(node, int(ahead_s))
                self.at(event.second + float(seconds), functools.partial(self.set_clock, node, 0))
            case [kind, name, "for", seconds] if node := self.site.find(name):
                self.fail(kind, node, event.second + float(seconds), is_checked=float(seconds) > 1)
            case _:
                self.operator.begin(event.text)

    def set_clock(self, node: Node, ahead_s: int) -> None:
        self.site.note(f"CLOCK of {node}: {ahead_s:+d} s")
        self.clocks_ahead_s[node] = ahead_s
        faults.set_clock(node, ahead_s)

    def fail(self, kind: str, node: Node, until: float, is_checked: bool) -> None:
        """A fault of a second ends while the cluster still reacts to it. A longer one lasts until the services have shown that they serve."""
        if not node.is_well:
            self.site.note(f"{kind} {node}: it has failed already")
            return
        failure, fault = Failure(kind, node, time.monotonic(), self.site.having("voter")), contextlib.ExitStack()
        self.site.note(f"FAULT {kind} {node}")
        self.site.failures.append(failure)
        fault.enter_context(HOST_FAULTS[kind](node))

        def heal() -> None:
            if is_checked:
                self.check()
            self.site.note(f"END of {kind} {node}")
            fault.close()
            self.site.failures.remove(failure)

        self.at(until, heal)

    def check(self) -> None:
        since, due = time.monotonic(), services_due(self.site.failures, self.site.departures + self.site.restarts)
        for load in self.loads:
            if load.service in due:
                load.wait_for_progress(since=since)
        self.site.note(f"  {len(due)} services are due, and have served within {time.monotonic() - since:.0f} s")

    def settle(self) -> None:
        def commands_have_ended() -> None:
            assert not (left := self.operator.unfinished()), f"these commands do not end: {left}"

        def changes_have_ended() -> None:
            voters = sorted(id for id, role in self.site.roles.items() if role != "worker")
            for node in self.site.having("voter"):
                found = {name: group["voters"] for name, group in node.groups().items()}
                assert all(it == voters for it in found.values()), f"the roles are {self.site.roles}, but {node} has the voters {found}"

        def is_healthy() -> None:
            """The cluster can neither stop a host nor buy one."""
            changes_have_ended()
            self.operator.stop(self.site.removed)
            if len(self.site.having("voter")) < 3:
                self.operator.join("voter")
                self.site.refresh()
            self.cluster.quorate("status --strict")

        with step("every command ends"):
            self.check()
            eventually(commands_have_ended)
        with step("the cluster becomes healthy"):
            eventually(is_healthy, AssertionError, OSError)
        with step("no operation is in the way of another"):
            eventually(lambda: self.cluster.quorate(f"restart --only {self.site.nodes[-1].id} --timeout 1m"))
            self.cluster.wait_until_healthy()

    def restore(self) -> None:
        assert self.operator.backups or self.operator.back_up() == 0
        began, backup = max(self.operator.backups)
        source = f"{self.operator.repository} --backup {backup} --password-file {self.operator.password}"
        with Cluster(binary=self.cluster.binary, init=f"--from {source}", healthy=False, config=CONFIG) as restored:
            restored.quorate(f"restore --repository {source} --finish")
            restored.wait_until_healthy()
            assert restored.admin.webhdfs().get("/cold") == COLD
            for load in self.loads:
                load.read_back(restored.admin, before=began)
