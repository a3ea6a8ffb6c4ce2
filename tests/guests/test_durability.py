"""All nodes go away, and a guest keeps every change that it has acknowledged."""

import contextlib
import itertools
import random
import re
import signal
import sqlite3
import subprocess
import time
from pathlib import Path

import pytest

from tests.harness import Cluster, Unknown, background, faults, step, tools, wait_until
from tests.harness.http import Http
from tests.workloads.guests import GuestLoad, connect

from .replicas import MODULES, add_ballast, assert_no_divergence, expose_guests, protected, replicas_of, report_of, use_volatile_disk

pytestmark = pytest.mark.needs(tools.GUESTS)


@pytest.mark.needs(tools.STRACE)
def test_both_replicas_sync_the_log_before_the_reply_leaves(cluster, ann):
    """VM-10"""
    ann.quorate(f"guest run kv {MODULES}/kv.wasm --port 7100")
    replicas, trace = replicas_of(cluster, "kv"), cluster.dir / "trace"
    options = ["-f", "-y", "-s", "200", "-e", "trace=pwrite64,fdatasync,sendto", "-e", "inject=fdatasync:delay_enter=50000"]
    # Links are encrypted, so the reply can be recognized only where the client's edge sends it.
    (edge,) = (pid for pid in cluster[1].pids() if re.search(rb"\0\S*edge\0", Path(f"/proc/{pid}/cmdline").read_bytes()))
    traced = [edge, *(report_of(node, "kv")["pid"] for node in replicas)]
    options += [f"-p{pid}" for pid in traced]
    with connect(cluster[1], 7100) as kv, subprocess.Popen(["strace", *options, "-o", trace], stderr=subprocess.PIPE) as strace:
        try:
            assert all(b"attached" in strace.stderr.readline() for _ in traced)
            assert kv.ask("INCRBY traced 424242") == ":424242"
        finally:
            strace.terminate()
    before, reply, _ = trace.read_text().partition(":424242")
    synced = re.findall(r"^(?=(\d+) +pwrite64\(\d+<\S+/(n\d)/data/guests/\S+/log\.\d+>.*traced(?s:.*?)^\1 .*fdatasync.*= 0)", before, re.MULTILINE)
    assert reply and {name for _, name in synced} == {node.dir.name for node in replicas}, before


@contextlib.contextmanager
def blackout(load):
    """Kills all nodes at a random moment. The block gets the nodes of both replicas."""
    load.wait_for_progress(rounds=7)
    replicas = replicas_of(load.cluster, load.name)
    time.sleep(random.random() / 4)
    with faults.killed(*load.cluster):
        yield replicas
    print(f"served {load.wait_for_progress():.2f} s after the nodes' start")


@pytest.mark.parametrize(("prepare", "rounds", "mebibytes"), [
    pytest.param(use_volatile_disk, 1, 1, id="power"),
    pytest.param(use_volatile_disk, 50, 64, id="power-50", marks=pytest.mark.long),
    pytest.param(expose_guests, 50, 64, id="kill-50", marks=pytest.mark.long),
])
def test_a_blackout_loses_nothing(scaled, prepare, rounds, mebibytes):
    """VM-10"""
    with Cluster(prepare=prepare) as cluster, GuestLoad(cluster, pause_s=0.001) as load:
        with connect(cluster[1], load.port, load.user) as kv:
            add_ballast(kv, scaled(mebibytes))
        for _ in range(scaled(rounds)):
            with blackout(load):
                pass
        assert protected(cluster, load.name)["restarts"] == 0


def damage_checkpoint(node):
    (path,) = node.data_dir.glob("guests/kv.*/state/checkpoint")
    whole = path.read_bytes()
    path.write_bytes(whole[:-1] + bytes([whole[-1] ^ 1]))


def test_a_guest_needs_one_intact_checkpoint_and_no_cached_code(cluster):
    with GuestLoad(cluster, name="kv") as load:
        with step("the machine code is gone, as for another version of quorate-guest"), blackout(load):
            for node in cluster:
                node.variables["QUORATE_GUEST_CACHE"] = str(cluster.dir / "empty-cache")
        assert any(cluster.dir.glob("empty-cache/*.cwasm"))
        with step("one damaged disk is replaced"), blackout(load) as (primary, _):
            damage_checkpoint(primary)
        assert protected(cluster, "kv")["restarts"] == 0
    with step("two damaged disks are reported"):
        replicas = replicas_of(cluster, "kv")
        with faults.killed(*cluster):
            for node in replicas:
                damage_checkpoint(node)
        wait_until("a refusal to start from scratch", lambda: "only current copy: the checkpoint is damaged" in load.user.run("quorate guest list 2>&1").stdout)


def test_with_everysec_an_orderly_stop_loses_nothing():
    with Cluster(prepare=use_volatile_disk) as cluster, GuestLoad(cluster, flags="--durability everysec", pause_s=0.001) as load:
        protected(cluster, load.name)
        load.wait_for_progress(rounds=7)
        for node in cluster:
            node.signal(signal.SIGINT)
        assert [node.wait_for_exit() for node in cluster] == [0, 0, 0]
        cluster.start()


@pytest.mark.long
@pytest.mark.needs(tools.Script("examples/guests/build notes"))
def test_the_example_on_axum_and_sqlite_keeps_every_acknowledged_note():
    notes, numbers = {}, itertools.count()

    def write_until_the_connection_breaks():
        with Http(address) as connection, contextlib.suppress(Unknown):
            while True:
                note = connection.request("POST", "/notes", b"note number%d" % next(numbers)).json()
                assert notes.setdefault(note["id"], note["text"]) == note["text"], "an id was given out twice"

    def wait_for_notes():
        before = len(notes)
        wait_until("more notes", lambda: len(notes) > before + 50)

    with Cluster(prepare=use_volatile_disk) as cluster:
        ann, address = cluster.add_user("ann", "guests"), f"{cluster[3].host.address}:7100"
        ann.quorate(f"guest run notes {MODULES}/notes.wasm --port 7100 --restart on-failure")
        protected(cluster, "notes")
        writer = background(write_until_the_connection_breaks)
        for fault in faults.in_turn(2):
            ann.quorate("guest move notes --to 1")
            wait_for_notes()
            with fault(replicas_of(cluster, "notes")[0]):
                wait_for_notes()
            protected(cluster, "notes")
        with step("a power failure"), faults.killed(*cluster):
            writer.result()
        with step("an upgrade"):
            protected(cluster, "notes")
            writer = background(write_until_the_connection_breaks)
            wait_for_notes()
            # A custom section gives the module another hash.
            (ann.home / "newer.wasm").write_bytes((MODULES / "notes.wasm").read_bytes() + b"\0\3\2v2")
            ann.quorate("guest upgrade notes newer.wasm")
            writer.result()
        protected(cluster, "notes")
        assert [note["text"] for note in Http(address).request("GET", "/search/number7").json()] == ["note number7"]
        ann.quorate("guest cp notes:/ copy")
        database = sqlite3.connect(ann.home / "copy/notes.db")
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        assert notes.items() <= set(database.execute("SELECT id, text FROM notes"))
        assert protected(cluster, "notes")["crashes"] == 0
        assert_no_divergence(cluster)
