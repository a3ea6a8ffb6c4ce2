"""Three hosts in network namespaces that run guests, and Redis as an upstream server."""

import argparse
import contextlib
import os
import signal
import socket
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "interop/redis"))
from hosts import DIRECT, IDS, Hosts, Record, wait_until

__all__ = ["ACCESS", "DIRECT", "IDS", "GuestCluster", "Lines", "Record", "arguments", "wait_until"]

EDGE_PORT = 7600
SETTINGS = f'allow_anonymous = true\n[guests]\nlisten = "0.0.0.0:{EDGE_PORT}"\n'
ACCESS = '[admin_access]\ntokens = "../tokens"\nanyone_may_look = true\n'
TLS = '[member_tls]\ncertificate = "../certs/n{i}-member.pem"\nkey = "../certs/n{i}-member.key"\nca = "../certs/members-ca.pem"\n'


def arguments(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--modules", type=Path, default=ROOT / "target/guests", help="the output of examples/guests/build")
    return parser


class Lines:
    """A connection that never reconnects, as telnet makes it."""

    def __init__(self, host: str, port: int) -> None:
        self.socket = socket.create_connection((host, port), 60)
        self.file = self.socket.makefile("rb")

    def send(self, line: str) -> None:
        self.socket.sendall(line.encode() + b"\r\n")

    def read(self) -> str:
        line = self.file.readline()
        assert line.endswith(b"\n"), f"the connection ended after {line!r}"
        return line.decode().rstrip("\r\n")

    def close(self) -> None:
        self.file.close()
        self.socket.close()

    def ask(self, line: str) -> str:
        self.send(line)
        return self.read()


class GuestCluster(Hosts):
    def __init__(self, options: argparse.Namespace) -> None:
        super().__init__(options.quorate)
        self.modules: Path = options.modules.resolve()
        self.scratch = Path(tempfile.gettempdir())
        self.absent: set[int] = set()
        self.quorate("certs", "--dir", str(self.scratch / "certs"), "--hosts", ",".join(map(self.address, IDS)))
        token = self.scratch / "token"
        token.write_text(self.quorate("token", "--role", "admin", "--name", "test", "--file", str(self.scratch / "tokens")))
        os.environ["QUORATE_ADMIN_TOKEN_FILE"] = str(token)
        os.environ.setdefault("QUORATE_GUEST_CACHE", str(self.scratch / "cache"))

    def found(self, tls: bool = False, settings: str = ACCESS) -> None:
        self.create(SETTINGS + settings + (TLS if tls else ""))

    def everywhere(self, port: int) -> str:
        return ",".join(f"{self.address(i)}:{port}" for i in IDS if i not in self.absent)

    def guest(self, verb: str, *words: object, code: int = 0) -> str:
        command = [self.binary, "guest", verb, "--admin", self.everywhere(8080), *map(str, words)]
        done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=False)
        assert done.returncode == code, f"{command} ended with {done.returncode}: {done.stdout}{done.stderr}{self.logs()}"
        return done.stdout + done.stderr

    def run(self, name: str, port: int, *options: object) -> None:
        self.guest("run", name, self.modules / f"{name}.wasm", "--port", port, *options)

    def admin(self, i: int, method: str, path: str, body: bytes | None = None) -> tuple[int, bytes, str | None]:
        """Repeats a request while it gets 503. Returns the status, the body and the header `Quorate-Omitted`."""
        headers = {"Authorization": "Bearer " + (self.scratch / "token").read_text().strip()}

        def attempt() -> Any:
            try:
                answer = DIRECT.open(urllib.request.Request(f"http://{self.address(i)}:8080{path}", body, headers, method=method), timeout=300)
            except urllib.error.HTTPError as error:
                answer = error
            with answer:
                assert answer.headers["Content-Length"]
                return answer.status != 503 and (answer.status, answer.read(), answer.headers["Quorate-Omitted"])

        result: tuple[int, bytes, str | None] = wait_until(f"an answer to {method} {path}", attempt, 60, 0.1)
        return result

    def use_volatile_disks(self) -> None:
        """From the next start of the nodes, a killed replica loses what it has not synced."""
        library, wrapper = self.scratch / "volatile.so", self.scratch / "volatile-guest"
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("volatile.c")], check=True)
        engine = os.environ.get("QUORATE_GUEST") or self.binary + "-guest"
        wrapper.write_text(f'#!/bin/sh\nLD_PRELOAD={library} exec "{engine}" "$@"\n')
        wrapper.chmod(0o755)
        os.environ["QUORATE_GUEST"] = str(wrapper)

    def black_out(self) -> None:
        """Kills all processes. The nodes stop first, so that no replica takes over."""
        for process in self.processes.values():
            process.send_signal(signal.SIGSTOP)
        nodes = ",".join(str(process.pid) for process in self.processes.values())
        for child in subprocess.run(["ps", "-o", "pid=", "--ppid", nodes], capture_output=True, check=False).stdout.split():
            os.kill(int(child), signal.SIGKILL)
        self.kill(*self.processes)

    def start_edge(self, name: str, port: int) -> None:
        """Runs `quorate guest edge` on the test's own host."""
        log = self.scratch / f"edge-{port}.log"
        with log.open("wb") as file:
            subprocess.Popen([self.binary, "guest", "edge", name, "--listen", f"127.0.0.1:{port}", "--nodes", self.everywhere(EDGE_PORT)], stderr=file)
        wait_until("the edge finding its guest", lambda: "carrying" in log.read_text())

    def report(self, i: int, name: str) -> Any:
        status = self.status(i)
        return status and next((guest for guest in status["guests"]["all"] if guest["name"] == name), None)

    def protected(self, name: str) -> Any:
        """Waits until all present nodes agree on a primary and a backup among them. Returns the primary's report."""

        def agreed() -> Any:
            reports = {i: self.report(i, name) for i in IDS if i not in self.absent}
            if not all(report and report["address"] for report in reports.values()) or len({it["epoch"] for it in reports.values()}) > 1:
                return None
            roles = {it["role"]: it for i, it in reports.items() if it["role"] == "spare" or it.get(it["role"]) == i}
            return len(roles) == len(reports) and "backup" in roles and roles.get("primary")

        try:
            return wait_until(f"a primary and a backup of {name}", agreed, 60, 0.1)
        except AssertionError as error:
            raise AssertionError(f"{[self.report(i, name) for i in IDS]}\n{self.logs()}") from error

    def signal_host(self, i: int, how: signal.Signals) -> None:
        """Signals the node and the processes that it has started."""
        node = self.processes[i].pid
        os.kill(node, signal.SIGSTOP)
        for child in subprocess.run(["ps", "-o", "pid=", "--ppid", str(node)], capture_output=True, check=False).stdout.split():
            os.kill(int(child), how)
        os.kill(node, how)

    @contextlib.contextmanager
    def fault(self, kind: str, i: int) -> Iterator[None]:
        with contextlib.ExitStack() as undo:
            self.absent.add(i)
            undo.callback(self.absent.remove, i)
            if kind == "cut off":
                self.network.cut(i)
                undo.callback(self.network.heal, i)
            elif kind == "SIGSTOP":
                self.signal_host(i, signal.SIGSTOP)
                undo.callback(self.signal_host, i, signal.SIGCONT)
            else:
                self.signal_host(i, signal.SIGKILL)
                self.kill(i)
                undo.callback(self.start, i)
            yield
