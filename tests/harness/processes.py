"""Runs commands, and finds and ends processes by their ids."""

import contextlib
import os
import re
import shlex
import signal
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from . import verdict
from .waiting import wait_until

Done = subprocess.CompletedProcess[str]


def run(*words: object, code: int | None = 0, timeout: float | None = 600, **options: Any) -> Done:
    """Runs a command, and checks its exit code unless `code` is None. A panic always fails the test. The options are `subprocess.run`'s."""
    command = [str(word) for word in words]
    stdin = {} if "input" in options else {"stdin": subprocess.DEVNULL}
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **stdin, **options}
    done: Done = subprocess.run(command, text=True, errors="replace", timeout=timeout, check=False, **options)
    report = f"{shlex.join(command)}\nended with {done.returncode}:\n{(done.stdout or '')[-4000:]}{(done.stderr or '')[-4000:]}"
    if re.search(r"panicked at (crates|guest)/|this is a bug, please report", done.stderr or ""):
        verdict.report(f"a command has panicked: {report}")
    assert code is None or done.returncode == code, report
    return done


def is_alive(pid: int) -> bool:
    """A zombie is not alive, once its last thread has ended."""
    try:
        status = Path(f"/proc/{pid}/status").read_text()
    except OSError:
        return False
    return not ("\nState:\tZ" in status and "\nThreads:\t1\n" in status)


def descendants(pid: int) -> list[int]:
    """Parents come before their children."""
    children: list[int] = []
    with contextlib.suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError):
                children += map(int, Path(f"/proc/{pid}/task/{thread}/children").read_text().split())
    return [found for child in children for found in (child, *descendants(child))]


def send(pids: Iterable[int], how: signal.Signals) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, how)


def kill(*pids: int) -> None:
    send(pids, signal.SIGKILL)
    wait_until(f"the end of the processes {pids}", lambda: not any(map(is_alive, pids)))


def memory_bytes(pid: int, field: str = "VmRSS") -> int:
    """`VmHWM` gives the peak."""
    return int(Path(f"/proc/{pid}/status").read_text().split(f"\n{field}:")[1].split()[0]) * 1024


def cpu_seconds(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")
