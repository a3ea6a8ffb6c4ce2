"""Three hosts with a network namespace, a clock and disks of their own, for `findings.py`."""

import contextlib
import http.client
import json
import os
import re
import ssl
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Self

import redis

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import wait_until
from fake_clock import clock_from_file
from hanging_disk import hanging_syncs
from secure_cluster import ADMIN, REDIS, WEBHDFS, exchange

VOTERS, PATIENCE_S, DAY_S = (1, 2, 3), 120, 86_400


class Site:
    """It begins with one voter."""

    def __init__(self, binary: str) -> None:
        self.binary, self.dir = binary, Path(tempfile.mkdtemp())
        self.admin = self.home(1) / "admin"
        self.hanging = hanging_syncs(self.dir)
        # Chromium aborts its requests when an interface gets its IPv6 address, a moment after it is made.
        with contextlib.suppress(FileNotFoundError):
            Path("/proc/sys/net/ipv6/conf/default/disable_ipv6").write_text("1")
        self.network = namespaces.Network(VOTERS)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        # A low MTU drops nothing while packets travel in batches.
        namespaces.ip("link", "set", "bridge", "mtu", "1500", "gso_max_segs", "1")
        for host in VOTERS:
            namespaces.ip("-n", f"host{host}", "link", "set", "eth0", "gso_max_segs", "1")
        self.create(1, "init", "--voters", "1")
        self.token = (self.admin / "token").read_text().strip()
        wait_until("a write", lambda: self.run("config", "set", "files.dead_after_ms", "10s").returncode == 0, PATIENCE_S)
        wait_until("a strict status", lambda: self.run("status", "--strict").returncode == 0, PATIENCE_S)
        return self

    def __exit__(self, *_: object) -> None:
        for host in list(self.processes):
            self.kill(host)

    def home(self, host: int) -> Path:
        return self.dir / f"n{host}"

    def address(self, host: int) -> str:
        return f"{self.network.address(host)}:{ADMIN}"

    def create(self, host: int, *words: str) -> None:
        home = self.home(host)
        home.mkdir()
        subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8G,mode=700", "tmpfs", home], check=True)
        with self.network.at(host):
            place = ["--dir", str(home), "--advertise", self.network.address(host), "--no-start"]
            subprocess.run([self.binary, *words, *place], stdout=subprocess.DEVNULL, timeout=PATIENCE_S, check=True)
        config = home / "quorate.toml"
        text = config.read_text().replace("[files]\n", f'[files]\ndirectories = ["{home}/chunks"]\n')
        tls = f'[metrics_tls]\ncertificate = "{home}/metrics.pem"\nkey = "{home}/tls/node.key"\nclient_certificate = "none"\n'
        config.write_text(f'metrics = "127.0.0.1:7000"\n{text}\n{tls}')
        self.issue(host, 365 * DAY_S)
        self.mount_chunks(host)
        self.set_clock(host, 0)
        self.start(host)

    def join(self, host: int) -> None:
        self.create(host, "join", re.findall(r"qrt1_\S+", self.quorate("invite"))[0])
        wait_until(f"n{host} to vote", lambda: host in self.status(1)["groups"][0]["voters"], PATIENCE_S, 0.2)

    def issue(self, host: int, lifetime_s: int) -> None:
        """Gives the port for metrics a certificate."""
        home, days = self.home(host), -(-lifetime_s // DAY_S)
        (home / "issued").write_text(f"{lifetime_s - days * DAY_S - 1:+d}\n")
        command = f"openssl req -x509 -subj /CN=metrics -days {days} -key tls/node.key -out metrics.new"
        subprocess.run(command.split(), cwd=home, env=os.environ | clock_from_file(home / "issued"), check=True)
        (home / "metrics.new").rename(home / "metrics.pem")

    def mount_chunks(self, host: int) -> None:
        disk, mount_point = self.dir / f"disk{host}", self.home(host) / "chunks"
        disk.mkdir(exist_ok=True)
        mount_point.mkdir(exist_ok=True)
        subprocess.run(["mount", "--bind", disk, mount_point], check=True)

    def set_clock(self, host: int, ahead_s: int) -> None:
        (self.dir / "clock").write_text(f"{ahead_s:+d}\n")
        (self.dir / "clock").rename(self.dir / f"n{host}.clock")

    def start(self, host: int) -> None:
        command = [self.binary, "serve", "--config", str(self.home(host) / "quorate.toml")]
        variables = clock_from_file(self.dir / f"n{host}.clock")
        variables["LD_PRELOAD"] += f" {self.hanging}"
        with self.network.at(host), (self.dir / f"n{host}.log").open("ab") as log:
            self.processes[host] = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | variables)

        def answers() -> bool:
            assert self.processes[host].poll() is None, (self.dir / f"n{host}.log").read_text()[-2_000:]
            with contextlib.suppress(OSError):
                return bool(self.request(host, ADMIN, "GET", "/health"))
            return False

        wait_until(f"n{host} to answer", answers, PATIENCE_S, 0.1)

    def kill(self, host: int) -> None:
        self.processes[host].kill()
        self.processes.pop(host).wait()

    def run(self, *words: object) -> subprocess.CompletedProcess[str]:
        command = [self.binary, *map(str, words), "--cluster", str(self.admin)]
        return subprocess.run(command, cwd=self.dir, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, check=False)

    def quorate(self, *words: object) -> str:
        done = self.run(*words)
        assert done.returncode == 0, (done.stdout, done.stderr)
        return done.stdout

    def request(self, host: int, port: int, method: str, path: str, body: bytes = b"", token: str = "") -> tuple[int, bytes]:
        context = ssl.create_default_context(cafile=self.admin / "ca.pem")
        with contextlib.closing(http.client.HTTPSConnection(self.network.address(host), port, timeout=PATIENCE_S, context=context)) as connection:
            return exchange(connection, token, method, path, body)

    def get(self, host: int, path: str) -> str:
        status, body = self.request(host, ADMIN, "GET", path, token=self.token)
        assert status == 200, (status, body)
        return body.decode()

    def status(self, host: int) -> Any:
        return json.loads(self.get(host, "/status"))

    def health(self, host: int) -> Any:
        return json.loads(self.get(host, "/findings"))

    def is_ready(self, host: int, protocol: str) -> bool:
        """Asks as a load balancer does, without a credential."""
        return {200: True, 503: False}[self.request(host, ADMIN, "GET", f"/ready/{protocol}")[0]]

    def names_in_status(self, host: int) -> set[str]:
        return set(re.findall(r"\[(\w+)\]\n", self.run("status", "--workers", "--via", self.address(host)).stdout))

    def names_in_metrics(self, host: int) -> set[str]:
        return set(re.findall(r'quorate_findings\{finding="(\w+)".*\} [1-9]', self.get(host, "/metrics")))

    def upload(self, host: int, path: str, replicas: int) -> None:
        url = f"/webhdfs/v1{path}?op=CREATE&data=true&replication={replicas}"
        status, body = self.request(host, WEBHDFS, "PUT", url, os.urandom(2 << 20), self.token)
        assert status == 201, body

    def use_all_services(self) -> None:
        wait_until("a strict status", lambda: self.run("status", "--strict").returncode == 0, PATIENCE_S, 0.5)
        self.upload(1, "/file", 3)
        with redis.Redis(self.network.address(1), REDIS, password=self.token, ssl=True, ssl_ca_certs=str(self.admin / "ca.pem")) as client:
            assert client.set("key", "value")
