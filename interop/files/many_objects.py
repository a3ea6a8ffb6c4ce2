"""Three voters with 1 GB each hold many objects through kills, a new voter, a backup and its restore, and then delete them.

    many_objects.py --quorate target/release/quorate --objects 10000000 [--cgroup DIR] [--dir DIR [--resume PHASE]] [--out STEM]

The cluster comes from `init` and has default settings. `object_load` checks every reply against a computed model, and needs Go.
A client of etcd must see no error outside the kills. With `--cgroup`, a delegated cgroup with the memory controller, the caps
include the page cache; without it they are rlimits.

Memory, rates and the restart are measured on the way, and written to STEM.json and STEM.svg. Sizes are those of the largest node.
The first phase that fails ends the run and keeps its directory. `--resume` continues there, also with another binary.
"""

import argparse
import base64
import contextlib
import json
import os
import re
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from file_cluster import UNKNOWN, Record, namespaces, wait_until
from many_objects_plot import plot
from object_cluster import BUCKET, MB, TARGET, Cap, Voters, load_generator, size_of

# isort: split
from secure_cluster import ETCD

PHASES = ["load", "list", "sample", "kill", "replace", "backup", "restore", "delete", "space"]
MARKS = [100_000, 1_000_000, 3_000_000]
NODE_BYTES, COMMAND_BYTES = 1000 * MB, 500 * MB
# An interrupted load repeats at most this many objects.
STEP = 500_000
PAGE_FILE_BYTES = 16 << 20


def say(text: str) -> None:
    print(f"      {time.strftime('%T')} {text}", flush=True)


def anonymous_bytes(pid: int) -> int:
    """Of a process and its descendants."""
    try:
        own = sum(1024 * int(it) for it in re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{pid}/status").read_text()))
        return own + sum(anonymous_bytes(int(child)) for it in Path(f"/proc/{pid}/task").glob("*/children") for child in it.read_text().split())
    except OSError:
        return 0


class Bystander(threading.Thread):
    """Writes an etcd key at each node in turn, without retries, and checks its previous value. Also samples the nodes' memory."""

    def __init__(self, cluster: Voters) -> None:
        super().__init__(daemon=True)
        self.cluster, self.turn, self.stopped = cluster, threading.Lock(), threading.Event()
        self.errors: list[str] = []
        self.connections: list[Any] = []
        self.value: str | None = None
        self.writes, self.slowest, self.anonymous_peak = 0, 0.0, 0

    def anonymous(self) -> int:
        return max((anonymous_bytes(it.pid) for it in list(self.cluster.processes.values())), default=0)

    def write(self, connection: Any) -> str | None:
        """Returns the error, if any."""
        self.writes += 1
        expected, self.value, value = self.value, None, base64.b64encode(str(self.writes).encode()).decode()
        try:
            connection.request("POST", "/v3/kv/put", json.dumps({"key": "a2V5", "value": value, "prev_kv": True}))
            reply = connection.getresponse()
            text = reply.read()
        except UNKNOWN as error:
            connection.close()
            return repr(error)
        if reply.status != 200 or expected not in (None, json.loads(text).get("prev_kv", {}).get("value")):
            return f"status {reply.status} after the value {expected}: {text!r}"
        self.value = value
        return None

    def run(self) -> None:
        while not self.stopped.wait(0.2):
            self.anonymous_peak = max(self.anonymous_peak, self.anonymous())
            with self.turn:
                began = time.monotonic()
                if self.connections and (error := self.write(self.connections[self.writes % len(self.connections)])):
                    self.errors.append(error)
                    say(f"etcd: {error}")
                self.slowest = max(self.slowest, time.monotonic() - began)

    def pause(self) -> None:
        with self.turn:
            while self.connections:
                self.connections.pop().close()

    def resume(self) -> None:
        """Errors count again once every running node has taken a write."""
        self.pause()
        connections = [self.cluster.connect(ETCD, host) for host in self.cluster.processes]
        wait_until("etcd on every node", lambda: not any(map(self.write, connections)), self.cluster.patience)
        self.connections = connections


class Drill:
    def __init__(self, cluster: Voters, options: argparse.Namespace) -> None:
        self.cluster, self.options, self.objects = cluster, options, int(options.objects)
        self.bystander = Bystander(cluster)
        self.file, self.repository = options.dir / "results.json", options.dir / "backups"
        self.results: dict[str, Any] = json.loads(self.file.read_text()) if options.resume else {"loaded": 0, "rows": [], "phases": {}}

    def save(self) -> None:
        text = json.dumps(self.results, indent=1) + "\n"
        self.file.write_text(text)
        stem = self.options.out or self.file.with_suffix("")
        Path(f"{stem}.json").write_text(text)
        if self.results["rows"]:
            Path(f"{stem}.svg").write_text(plot(self.results["rows"]))

    def begin(self) -> None:
        if self.options.resume:
            assert self.options.resume == "load" or self.results["loaded"] == self.objects, f"the directory has {self.results['loaded']} objects"
            self.cluster.restart_all()
            self.cluster.wait_until_well()
        else:
            self.cluster.create()
            self.save()
        self.bystander.resume()
        self.bystander.start()

    def run(self, phase: str) -> str:
        say(f"{phase} begins")
        began, errors = time.monotonic(), len(self.bystander.errors)
        self.bystander.slowest, self.bystander.anonymous_peak = 0, self.bystander.anonymous()
        figures = getattr(self, f"phase_{phase}")()
        self.cluster.check_processes()
        figures |= {"anonymous_peak_bytes": self.bystander.anonymous_peak, "etcd_errors": len(self.bystander.errors) - errors,
                    "etcd_slowest_s": round(self.bystander.slowest, 2)}
        self.results["phases"][phase] = figures | {"seconds": round(time.monotonic() - began, 1)}
        self.save()
        return json.dumps(figures)

    def pages_bytes(self) -> int:
        return max(size_of(self.cluster.page_files(it)) for it in self.cluster.hosts)

    def meter_bytes(self) -> int:
        return max(int(self.cluster.meter(it)["used"]) for it in self.cluster.hosts)

    def restart(self, objects: int) -> float:
        """Kills all nodes, and returns the seconds from their start to the first read. The kernel keeps its page cache."""
        self.bystander.pause()
        self.cluster.restart_all()
        began = time.monotonic()
        self.cluster.load("get", objects, "-sample", 1, "-clients", 1)
        took = time.monotonic() - began
        self.cluster.wait_until_well()
        self.bystander.resume()
        return round(took, 2)

    def measure(self, objects: int) -> None:
        row = {
            "objects": objects,
            "pages_bytes": self.pages_bytes(),
            "meter_bytes": self.meter_bytes(),
            **self.cluster.rates(objects, self.options.seconds),
            "anonymous_bytes": self.bystander.anonymous(),
            "anonymous_peak_bytes": max(self.bystander.anonymous_peak, self.bystander.anonymous()),
            "cgroup_peak_bytes": max(it.peak() for it in self.cluster.caps.values()),
            "restart_s": self.restart(objects),
        }
        say(json.dumps(row))
        self.results["rows"] = [*(it for it in self.results["rows"] if it["objects"] < objects), row]
        self.save()

    def sample(self, cluster: Voters, *hosts: int) -> dict[str, float]:
        return cluster.load("get", self.objects, "-sample", min(self.objects, 30_000), hosts=hosts)

    @contextlib.contextmanager
    def command_cap(self) -> Iterator[Cap]:
        with contextlib.closing(Cap(self.options.cgroup, COMMAND_BYTES)) as cap:
            try:
                yield cap
            finally:
                assert not cap.oom_kills(), "the command was killed for lack of memory"

    def phase_load(self) -> dict[str, float]:
        retries = 0.0
        for mark in sorted({it for it in [*MARKS, self.objects] if self.results["loaded"] <= it <= self.objects}):
            while (loaded := self.results["loaded"]) < mark:
                end = min(mark, (loaded // STEP + 1) * STEP)
                # A PUT costs the least CPU at the leader.
                clients = min(self.options.clients, 1 + end // 20)
                figures = self.cluster.load("put", end, "-from", loaded, "-clients", clients, hosts=[self.cluster.leader()])
                retries += figures["retries"]
                self.results["loaded"] = end
                self.save()
                say(f"{end:,} objects: {json.dumps(figures)}, {self.bystander.anonymous() // MB} MB anonymous, {self.pages_bytes() // MB} MB of pages")
            self.measure(mark)
        return {"retries": retries}

    def phase_list(self) -> dict[str, float]:
        return self.cluster.load("list", self.objects)

    def phase_sample(self) -> dict[str, float]:
        return self.sample(self.cluster)

    def phase_kill(self) -> dict[str, float]:
        return {"restart_s": self.restart(self.objects)} | self.sample(self.cluster)

    def phase_replace(self) -> dict[str, float]:
        cluster = self.cluster
        if len(cluster.hosts) == 3:
            host = max(cluster.hosts)
            self.results["lost"] = [host, cluster.node_id(host)]
            self.save()
            self.bystander.pause()
            cluster.kill(host)
            shutil.rmtree(cluster.config(host).parent)
            self.bystander.resume()
        host, node = self.results["lost"]
        began = time.monotonic()
        cluster.join(host + 1, "--replace", node)
        cluster.wait_until_well()
        took = time.monotonic() - began
        say(f"n{host + 1} votes after {took:.1f} s")
        self.bystander.resume()
        self.sample(cluster, host + 1)
        return {"catch_up_s": round(took, 1)} | cluster.load("list", self.objects, "-sample", 5 + self.objects // 20_000, hosts=[host + 1])

    def phase_backup(self) -> dict[str, float]:
        with self.command_cap() as cap:
            self.cluster.back_up(self.repository, cap)
            return {"repository_bytes": size_of(self.repository.glob("pieces/*/*")), "command_cgroup_peak_bytes": cap.peak()}

    def phase_restore(self) -> dict[str, float]:
        place, began = self.options.dir / "restored", time.monotonic()
        shutil.rmtree(place, ignore_errors=True)
        with Voters(self.cluster.binary, place, 40, NODE_BYTES, self.options.cgroup, self.cluster.patience) as restored, self.command_cap() as cap:
            restored.restore(self.repository, cap)
            figures = {"restore_s": round(time.monotonic() - began, 1), "command_cgroup_peak_bytes": cap.peak()}
            say(f"restored after {figures['restore_s']} s")
            restored.load("list", self.objects)
            self.sample(restored)
            restored.check_processes()
        shutil.rmtree(place)
        return figures

    def phase_delete(self) -> dict[str, float]:
        figures = self.cluster.load("delete", self.objects, hosts=[self.cluster.leader()])
        assert all(self.cluster.s3(it).list_objects_v2(Bucket=BUCKET)["KeyCount"] == 0 for it in self.cluster.hosts)
        return figures

    def phase_space(self) -> dict[str, float]:
        """The space comes back without further writes. Files are deleted whole, so two may stay."""
        full = self.results["rows"][-1]
        try:
            wait_until("the meter's fall", lambda: self.meter_bytes() <= full["meter_bytes"] // 20 + 64_000, 180, 0.5)
            wait_until("the deletion of page files", lambda: self.pages_bytes() <= full["pages_bytes"] // 20 + 2 * PAGE_FILE_BYTES, 180, 0.5)
        finally:
            say(f"{self.pages_bytes():,} of {full['pages_bytes']:,} bytes of pages remain")
        return {"pages_bytes": self.pages_bytes(), "meter_bytes": self.meter_bytes()}

    def check_etcd(self) -> str:
        assert self.bystander.is_alive(), "the client has crashed"
        self.bystander.stopped.set()
        self.bystander.join()
        assert not self.bystander.errors, self.bystander.errors[:10]
        earlier = [name for name, it in self.results["phases"].items() if it["etcd_errors"]]
        assert not earlier, f"an earlier run had errors in {earlier}"
        return f"{self.bystander.writes} writes"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    parser.add_argument("--objects", type=int, required=True)
    parser.add_argument("--cgroup", type=Path, metavar="DIR", help="create the cgroups in this one")
    parser.add_argument("--dir", type=Path, help="keep the cluster and the results here")
    parser.add_argument("--resume", choices=PHASES, help="continue in --dir with this phase")
    parser.add_argument("--until", choices=PHASES, default=PHASES[-1], help="stop after this phase")
    parser.add_argument("--out", metavar="STEM", help="default: `results` in the directory")
    parser.add_argument("--seconds", type=float, default=4, help="for each measured rate")
    parser.add_argument("--clients", type=int, default=768, help="connections of the load")
    options, record = parser.parse_args(), Record()
    if bool(options.resume) != bool(options.dir and (options.dir / "results.json").exists()):
        parser.error("--resume and the --dir of an earlier run go together")
    if not shutil.which("go"):
        record.skip("many objects", "go")
        return int(record.close())
    namespaces.enter()
    load_generator()
    # The usual temporary directory is in memory here, and would count against the caps.
    is_temporary, options.dir = not options.dir, Path(options.dir or tempfile.mkdtemp(prefix="many-objects-", dir=TARGET)).resolve()
    os.environ["TMPDIR"] = str(options.dir)
    with Voters(options.quorate, options.dir / "cluster", 0, NODE_BYTES, options.cgroup, 120 + options.objects / 5_000) as cluster:
        drill = Drill(cluster, options)
        drill.begin()
        for phase in PHASES[PHASES.index(options.resume or "load"):PHASES.index(options.until) + 1]:
            record.case(phase, drill.run, phase)
            if record.failed:
                say(f"continue with --dir {options.dir} --resume {phase}")
                break
        record.case("etcd has no error outside the kills", drill.check_etcd)
    if is_temporary and not record.failed:
        shutil.rmtree(options.dir)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
