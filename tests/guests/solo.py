"""Builds guests, and runs one natively or under `quorate-guest solo`."""

import os
import re
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.harness import QUORATE, ROOT, run, tools, wait_until

ENGINE = f"{QUORATE}-guest"


def build(name: str) -> str:
    """Returns the path of an example's module."""
    return run(ROOT / "examples/guests/build", name).stdout.strip()


def build_ledger(folder: Path, version: str, target: str) -> Path:
    module, source = folder / f"{version}.wasm", Path(__file__).with_name("ledger.rs")
    run("rustc", "--edition=2024", "-Copt-level=1", "-Cstrip=debuginfo", "--target", target, source, "-o", module, env=os.environ | {"VERSION": version})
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
            assert "panicked at" not in server.log.read_text()
        except Exception as error:
            error.add_note(f"{command} printed: {server.log.read_text()[-2000:]}")
            raise
        finally:
            process.kill()


@contextmanager
def native(name: str, *arguments: str) -> Iterator[Server]:
    """Runs the output of `examples/guests/build --native`."""
    command = ["sh", "-c", 'exec "$@" 3<&0 </dev/null', "sh", str(tools.GUESTS.path / name), *arguments]
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with started(command, listener.fileno()) as server:
            server.port = listener.getsockname()[1]
            yield server


@contextmanager
def solo(engine: str, module: str | Path, *arguments: str) -> Iterator[Server]:
    def listening() -> re.Match[str] | None:
        is_running = server.process.poll() is None
        found = re.search(r"listening on \S+:(\d+)\n", server.log.read_text())
        assert found or is_running, "the guest did not start"
        return found

    with started([engine, "solo", str(module), *arguments]) as server:
        server.port = int(wait_until("the guest's port", listening, 600)[1])
        yield server
