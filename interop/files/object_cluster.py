"""Voters from `quorate init` and `join`, each with its own binary and cap on memory, in a directory that can be opened again.

They take fixed ports, so they must run inside `namespaces.enter()`.
"""

import contextlib
import functools
import http.client
import json
import os
import re
import shlex
import ssl
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Self

import boto3
from botocore.config import Config
from file_cluster import UNKNOWN, wait_until

# isort: split
from secure_cluster import ADMIN, HOST, S3, WEBHDFS

TARGET = Path(__file__).resolve().parents[2] / "target"
BUCKET = "objects"
MB = 1_000_000
# Connections of `object_load` for each verb.
CLIENTS = {"put": 192, "get": 96, "list": 6, "delete": 24}


def size_of(paths: Iterable[Path]) -> int:
    """A running node may delete any of the files meanwhile."""
    total = 0
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_size
    return total


@functools.cache
def load_generator() -> Path:
    program = Path(tempfile.mkdtemp(), "object_load")
    subprocess.run(["go", "build", "-o", program, Path(__file__).parent / "object_load/main.go"], check=True)
    return program


class Cap:
    """A limit on memory: a new cgroup in `parent`, or without one an rlimit. `wrap` goes before the command."""

    def __init__(self, parent: Path | None, limit: int | None) -> None:
        self.group = parent / f"quorate-objects-{uuid.uuid4().hex[:8]}" if parent and limit else None
        self.wrap = ["prlimit", f"--data={limit}", "--core=0"] if limit else []
        if self.group:
            self.group.mkdir()
            (file,) = self.files("memory.max", "memory.limit_in_bytes")
            file.write_text(str(limit))
            for swap in self.files("memory.swap.max", "memory.swappiness"):
                swap.write_text("0")
            self.wrap = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(self.group / "cgroup.procs")]

    def files(self, *names: str) -> list[Path]:
        """Those that this version of cgroups has."""
        return [self.group / name for name in names if self.group and (self.group / name).exists()]

    def peak(self) -> int:
        """Includes the page cache, which grows until it meets the limit."""
        return sum(int(it.read_text()) for it in self.files("memory.peak", "memory.max_usage_in_bytes"))

    def oom_kills(self) -> int:
        return sum(int(count) for it in self.files("memory.events", "memory.oom_control") for count in re.findall(r"oom_kill (\d+)", it.read_text()))

    def close(self) -> None:
        def is_removed(group: Path) -> bool:
            with contextlib.suppress(OSError):
                group.rmdir()
            return not group.exists()

        if self.group:
            wait_until(f"the removal of {self.group}", functools.partial(is_removed, self.group), 60)


class Voters:
    """Host `i` has the directory `ni`, and the usual ports plus `offset + i`."""

    def __init__(self, binary: str, place: Path, offset: int = 0, memory_bytes: int | None = None, cgroup: Path | None = None, patience: float = 120) -> None:
        self.binary, self.dir, self.offset, self.patience = str(Path(binary).resolve()), place, offset, patience
        self.memory_bytes, self.cgroup = memory_bytes, cgroup
        self.admin = place / "n1/admin"
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.caps: dict[int, Cap] = {}
        # Keys for the configuration of new hosts, by table; "" is the top level.
        self.settings: dict[str, str] = {}
        place.mkdir(parents=True, exist_ok=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self.kill(*self.processes)
        for cap in self.caps.values():
            cap.close()
        if kind:
            self.print_logs()

    def print_logs(self) -> None:
        for log in sorted(self.dir.glob("n*.log")):
            print(f"--- {log}\n{log.read_text(errors='replace')[-2000:]}", file=sys.stderr)

    @property
    def hosts(self) -> list[int]:
        return sorted(int(it.parent.name[1:]) for it in self.dir.glob("n*/quorate.toml"))

    def config(self, host: int) -> Path:
        return self.dir / f"n{host}/quorate.toml"

    def data(self, host: int) -> Path:
        return self.dir / f"n{host}/data"

    def node_id(self, host: int) -> int:
        return int(re.findall(r"^node = (\d+)$", self.config(host).read_text(), re.MULTILINE)[0])

    def port(self, base: int, host: int) -> int:
        return base + self.offset + host

    def run(self, *words: object, cap: Cap | None = None) -> str:
        command = [*(cap.wrap if cap else []), self.binary, *map(str, words)]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=self.patience, check=False)
        assert done.returncode == 0, (words, done.returncode, done.stdout[-2000:], done.stderr[-2000:])
        return done.stdout

    def quorate(self, *words: object, cap: Cap | None = None) -> str:
        return self.run(*words, "--cluster", self.admin, cap=cap)

    def add(self, host: int, *words: object, cap: Cap | None = None) -> None:
        self.run(*words, "--dir", self.config(host).parent, "--advertise", HOST, "--port-offset", self.port(0, host), "--no-start", cap=cap)
        text = self.config(host).read_text()
        for table, keys in self.settings.items():
            header = f"[{table}]\n" if table else ""
            text = (text if header in text else f"{text}\n{header}").replace(header, f"{header}{keys}\n", 1)
        self.config(host).write_text(text)
        self.start(host)

    def join(self, host: int, *options: object) -> None:
        self.add(host, "join", self.quorate("invite").strip(), *options)

    def create(self, *options: object, cap: Cap | None = None) -> None:
        """Starts three voters that have the bucket of `load`. `options` and `cap` are for `init`."""
        self.add(1, "init", *options, cap=cap)
        self.wait_until_well("system")
        for host in (2, 3):
            self.join(host)
        self.wait_until_well("system")
        if "--from" not in options:
            self.wait_for_replicas()
            self.s3(1).create_bucket(Bucket=BUCKET)
        self.wait_until_well()

    def back_up(self, repository: Path, cap: Cap | None = None) -> None:
        self.quorate("backup", "--repository", repository, "--unencrypted-secrets", cap=cap)

    def restore(self, repository: Path, cap: Cap | None = None) -> None:
        self.create("--from", repository, cap=cap)
        self.quorate("restore", "--repository", repository, "--finish", cap=cap)

    def start(self, *hosts: int) -> None:
        for host in hosts:
            if host not in self.caps:
                self.caps[host] = Cap(self.cgroup, self.memory_bytes)
            command = [*self.caps[host].wrap, self.binary, "serve", "--config", str(self.config(host))]
            with (self.dir / f"n{host}.log").open("ab") as log:
                self.processes[host] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def kill(self, *hosts: int) -> None:
        for host in hosts:
            self.processes[host].kill()
        for host in hosts:
            self.processes.pop(host).wait()

    def restart_all(self) -> None:
        self.kill(*self.processes)
        self.start(*self.hosts)

    def check_processes(self) -> None:
        for host, process in self.processes.items():
            assert not self.caps[host].oom_kills(), f"a process of n{host} was killed for lack of memory"
            assert process.poll() is None, f"n{host} ended with {process.returncode}"

    def connect(self, base: int, host: int) -> http.client.HTTPSConnection:
        context = ssl.create_default_context(cafile=self.admin / "ca.pem")
        context.load_cert_chain(self.admin / "user.pem", self.admin / "user.key")
        return http.client.HTTPSConnection(HOST, self.port(base, host), timeout=30, context=context)

    def status(self, host: int) -> Any:
        def ask() -> Any:
            self.check_processes()
            with contextlib.suppress(*UNKNOWN), contextlib.closing(self.connect(ADMIN, host)) as connection:
                connection.request("GET", "/status")
                reply = connection.getresponse()
                return reply.status == 200 and json.load(reply)

        return wait_until(f"the status of n{host}", ask, self.patience)

    def group(self, host: int, name: str = "files") -> Any:
        """The status of a group. It is empty while the group is unused, or the host has no replica."""
        return next((it for it in self.status(host).get("groups", []) if it["name"] == name), {})

    def meter(self, host: int) -> Any:
        return next(it for it in self.status(host)["budgets"] if (it["service"], it["name"]) == ("files", "namespace"))

    def leader(self, name: str = "files") -> int:
        return int(wait_until("a leader", lambda: next((it for it in self.processes if self.group(it, name).get("role") == "leader"), None), self.patience))

    def wait_until_well(self, name: str = "files") -> None:
        """Waits until every running host votes in all groups, and has applied the log of this group's leader."""
        last = self.group(self.leader(name), name)["last"]

        def is_well(host: int) -> bool:
            groups = self.status(host).get("groups", [])
            do_vote = all(it.get("leader") and self.node_id(host) in it["voters"] and not it.get("outage") for it in groups)
            return do_vote and any(it["name"] == name and it["applied"] >= last for it in groups)

        for host in self.processes:
            wait_until(f"n{host} being a voter that has caught up", functools.partial(is_well, host), self.patience, 0.2)

    def wait_for_replicas(self) -> None:
        """Waits until every running host is a live chunkserver, and no chunk lacks a replica."""

        def is_healthy() -> bool:
            health = {}
            with contextlib.suppress(*UNKNOWN), contextlib.closing(self.connect(WEBHDFS, min(self.processes))) as connection:
                connection.request("GET", "/webhdfs/v1/?op=GETHEALTH")
                (health,) = json.load(connection.getresponse()).values()
            return sum(it["state"] == "live" for it in health.get("servers", [])) == len(self.processes) and not health["underReplicated"]

        wait_until("full replication", is_healthy, self.patience, 0.2)

    def page_files(self, host: int) -> list[Path]:
        return sorted(self.data(host).glob("namespace/*.pages"))

    def access_key(self) -> dict[str, str]:
        words = shlex.split((self.admin / "s3.env").read_text(), comments=True)
        return dict(it.split("=", 1) for it in words if it.startswith(("AWS_ACCESS_KEY_ID=", "AWS_SECRET_ACCESS_KEY=")))

    def s3(self, host: int, attempts: int = 10) -> Any:
        os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
        key = {name.lower(): value for name, value in self.access_key().items()}
        config = Config(proxies={}, retries={"total_max_attempts": attempts}, max_pool_connections=32)
        return boto3.client("s3", "us-east-1", endpoint_url=f"https://{HOST}:{self.port(S3, host)}", verify=str(self.admin / "ca.pem"), config=config, **key)

    def load(self, verb: str, objects: int, *options: object, hosts: Iterable[int] = ()) -> dict[str, float]:
        """Runs `object_load`. Returns its keys a second as `rate`, its `retries`, and the `cores` that it used."""
        servers = ",".join(f"{HOST}:{self.port(S3, it)}" for it in hosts or self.processes)
        command = [load_generator(), "-servers", servers, "-ca", self.admin / "ca.pem", "-objects", objects, "-clients", CLIENTS[verb],
                   "-patience", f"{self.patience}s", *options, verb]
        with subprocess.Popen(list(map(str, command)), env=self.access_key() | {"GOMAXPROCS": "1"}, stdout=subprocess.PIPE) as process:
            try:
                while process.poll() is None:
                    self.check_processes()
                    with contextlib.suppress(subprocess.TimeoutExpired):
                        process.wait(1)
            finally:
                process.kill()
            assert process.returncode == 0, f"object_load {verb} has failed"
            return dict(json.loads(process.communicate()[0]))

    def rates(self, objects: int, seconds: float) -> dict[str, float]:
        """Keys a second, chosen uniformly."""
        return {verb: self.load(verb, objects, "-seconds", seconds)["rate"] for verb in ("get", "list", "put")}
