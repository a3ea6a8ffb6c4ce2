"""Builds the example guests, and runs one natively or under `quorate-guest solo`."""

import os
import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


def build(name: str, *flags: str) -> str:
    return subprocess.run([ROOT / "examples/guests/build", *flags, name], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def build_ledger(folder: Path, version: str, target: str) -> str:
    module, source = str(folder / f"{version}.wasm"), Path(__file__).with_name("ledger.rs")
    options = ["--edition=2024", "-Copt-level=1", "-Cstrip=debuginfo", "--target", target]
    subprocess.run(["rustc", *options, source, "-o", module], env={**os.environ, "VERSION": version}, check=True)
    return module


@dataclass
class Server:
    process: subprocess.Popen[bytes]
    log: Path
    port: int = 0


@contextmanager
def started(command: list[str], stdin: int = subprocess.DEVNULL) -> Iterator[Server]:
    with (
        tempfile.TemporaryDirectory() as folder,
        open(Path(folder, "log"), "wb") as log,
        subprocess.Popen(command, cwd=folder, stdin=stdin, stdout=log, stderr=log) as process,
    ):
        server = Server(process, Path(log.name))
        try:
            yield server
        except Exception as error:
            error.add_note(f"{command} printed: {server.log.read_text()[-2000:]}")
            raise
        finally:
            process.kill()


@contextmanager
def native(name: str, *arguments: str) -> Iterator[Server]:
    command = ["sh", "-c", 'exec "$@" 3<&0 </dev/null', "sh", build(name, "--native"), *arguments]
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with started(command, listener.fileno()) as server:
            server.port = listener.getsockname()[1]
            yield server


@contextmanager
def solo(engine: str, module: str, *arguments: str) -> Iterator[Server]:
    with started([engine, "solo", module, *arguments]) as server:
        while True:
            is_running = server.process.poll() is None
            if listening := re.search(r"listening on \S+:(\d+)\n", server.log.read_text()):
                break
            assert is_running, "it did not start"
            time.sleep(0.02)
        server.port = int(listening[1])
        yield server
