"""Disks fill up. Leadership goes where there is room; without any, writes are refused clearly while all else goes on."""

import collections
import contextlib
import random

import pytest
from kazoo.exceptions import ConnectionLoss, SessionExpiredError, ThrottledOpError

from tests.harness import MIB, Cluster, Refused, eventually, faults, step, tools, wait_until
from tests.harness.browser import Browser
from tests.harness.verdict import Log
from tests.zookeeper import wire

from .groups import lead, leader_among, wait_for_same_znodes

SMALL_LOG = {"segment_bytes": 2 * MIB, "log_reserve_bytes": MIB // 4, "disk_free_bytes_min": MIB, "snapshot_log_bytes": MIB}


class Writer:
    """Sorts its znodes by the outcome of their creation."""

    def __init__(self, session):
        self.session, self.names = session, collections.defaultdict(set)

    def write(self, size=20_000):
        name, outcome = random.randbytes(8).hex(), "done"
        try:
            self.session.create(f"/app/{name}", random.randbytes(size))
        except ThrottledOpError:
            outcome = "refused"
        except (ConnectionLoss, SessionExpiredError):
            outcome = "unknown"
        self.names[outcome].add(name)
        return outcome

    def write_until(self, what, condition):
        wait_until(what, lambda: any(self.write() and condition() for _ in range(20)))


def room(node):
    return node.status()["room"]


def check_reads(cluster, user, acknowledged):
    for node in cluster:
        if room(node) == "reserve":
            # It falls behind, so it sends a new client to the others at once.
            with pytest.raises(wire.Closed):
                wire.Connection(user, node)
            continue
        with user.zookeeper(node) as session:
            assert session.get("/app")[0] == b"still here"
            assert set(session.get_children("/app")) >= acknowledged
            assert Writer(session).write(10) == "refused"


def check_reports(cluster, user):
    full = [node for node in cluster if room(node) != "enough"]
    assert len(full) > 1
    status = cluster.admin.run("quorate status").stdout
    assert all(f"{node}: the disk is full" in status and node.metrics()["quorate_disk_full"] == 1 for node in full), status
    wait_until("the flag in mntr", lambda: all("zk_disk_full\t1" in wire.four_letter_word(cluster.admin, node, "mntr") for node in full))
    for command in "zk create /app/refused", "kv put /app/refused x":
        user.fails(f"quorate {command}", "disk is full")


def check_dashboard(cluster):
    def check():
        # A leader that has deleted old files has room again.
        if page.text("#health") != "disk full" or room(leader_among(cluster)) != "enough":
            assert page.text("#health") == "writes refused"
            assert all(words in page.text("#headline.bad") for words in ("Writes to", "disk"))
        assert page.run("document.querySelectorAll('#nodes .bad').length") > 1

    with Browser() as browser, browser.page() as page:
        page.log_in(cluster.admin)
        eventually(check)
        assert not page.problems


def log_to_own_disk(node):
    """The first node cannot even log. The logs of the others stay whole."""
    if node.id == 1:
        node.log = Log(node.dir / "node.log", repr(node))


@pytest.mark.needs(tools.CHROMIUM)
def test_full_disks_refuse_writes_and_lose_nothing():
    with Cluster(disks=True, config=SMALL_LOG, prepare=log_to_own_disk) as cluster:
        user = cluster.add_user("app", "zookeeper:/app", "etcd:/app/")
        lead(first := cluster[1])
        with user.zookeeper(2, 3) as session, contextlib.ExitStack() as full_disks:
            session.set("/app", b"still here")
            writer = Writer(session)
            with step("a leader whose disk is full hands over"):
                with first.log.path.open("ab") as log:
                    log.write(b"\n" * (-log.tell() % 4096))
                full_disks.enter_context(faults.full_disk(first))
                writer.write_until("the use of the reserve", lambda: room(first) == "reserve")
                assert cluster.leader() is not first
                for _ in range(50):
                    writer.write()
                assert not writer.names["refused"]
            with step("with all disks full, writes are refused"):
                for node in cluster:
                    full_disks.enter_context(faults.full_disk(node))
                writer.write_until("a refusal", lambda: writer.names["refused"])
                assert {writer.write(100) for _ in range(100)} == {"refused"}
                check_reads(cluster, user, writer.names["done"])
                check_reports(cluster, user)
                check_dashboard(cluster)
            with step("elections and restarts go on"):
                for fault in faults.in_turn(2):
                    with fault(old := leader_among(cluster)):
                        leader_among(cluster.others(old))
                    wait_until("a leader for all nodes", lambda: {it.groups()["coordination"]["leader"] for it in cluster} in ({1}, {2}, {3}))
                check_reads(cluster, user, writer.names["done"])
            with step("with room, writes go on without help"):
                full_disks.close()
                wait_until("an acknowledged write", lambda: writer.write() == "done")
                wait_until("room everywhere", lambda: set(map(room, cluster)) == {"enough"})
                assert {writer.write() for _ in range(100)} == {"done"}
            assert set(session.get_children("/app")) - writer.names["unknown"] == writer.names["done"]
        wait_for_same_znodes(cluster)


@pytest.mark.release
def test_a_draining_voter_does_not_keep_handing_the_files_to_a_full_one():
    with Cluster(disks=True) as cluster, cluster.admin.webhdfs(1) as files:
        files.call("PUT", "/before", "MKDIRS")
        lead(cluster[3])
        cluster.quorate("node drain 2 --no-wait")

        def is_led_with_room():
            with contextlib.suppress(Refused):
                files.call("PUT", f"/{random.randbytes(8).hex()}", "MKDIRS")
            return cluster[1].groups()["files"]["role"] == "leader"

        with faults.full_disk(cluster[3]):
            wait_until("the lead of n1", is_led_with_room)
            eventually(lambda: files.call("PUT", "/after", "MKDIRS"), Refused)
