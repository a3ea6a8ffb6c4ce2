"""The load generators, behind one interface: a `Load` runs for about the given seconds, and returns a `Sample`."""

import contextlib
import csv
import json
import math
import os
import re
import resource
import subprocess
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.harness.processes import descendants

from .credentials import Credentials

MB = 1_000_000
CURL = ("curl", "-sSf", "--noproxy", "*", "--http1.1")
# `count` of requests or MB, `seconds`, `errors`, and the seconds of `generator_cpu` and `servers_cpu`. Samples can be added up.
Sample = dict[str, float]
Load = Callable[[int], Sample]


def run(*command: object) -> str:
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=3600, check=False)
    if done.returncode:
        raise RuntimeError(f"{str(command)[:1000]} failed: {done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def processes() -> Iterator[tuple[int, list[str]]]:
    """Each process, with the fields after its name in /proc/PID/stat."""
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            yield int(pid), Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()


def family(pids: Sequence[int]) -> list[int]:
    """These processes, followed by all their descendants."""
    return list(dict.fromkeys([*pids, *(child for pid in pids for child in descendants(pid))]))


def cpu_seconds(servers: Sequence[int]) -> Sample:
    members, ended = family(servers), resource.getrusage(resource.RUSAGE_CHILDREN)
    ticks = sum(int(it) for pid, fields in processes() if pid in members for it in fields[11:15])
    return {"generator_cpu": ended.ru_utime + ended.ru_stime, "servers_cpu": ticks / os.sysconf("SC_CLK_TCK")}


def accounted(servers: Sequence[int], work: Callable[[], Sample]) -> Sample:
    before = cpu_seconds(servers)
    return {"errors": 0.0} | work() | {name: value - before[name] for name, value in cpu_seconds(servers).items()}


def timed(servers: Sequence[int], send: Callable[[int], Sample], least: int) -> Load:
    """Adapts a generator that takes a number of requests. Each run's rate sets the next run's number, so the first is only a warm-up."""
    rate = 0.0

    def load(seconds: int) -> Sample:
        nonlocal rate
        requests = max(least, math.ceil(rate * seconds))
        sample = accounted(servers, lambda: send(requests))
        rate = requests / sample["seconds"]
        return sample

    return load


@dataclass
class Target:
    """Running servers. A generator that takes only one address gets the first."""

    addresses: list[str]
    pids: list[int]
    credentials: Credentials

    def quorate_bench(self, binary: str, words: str) -> Load:
        def load(seconds: int) -> Sample:
            flags = f"{words} --servers {','.join(self.addresses)} --pids {','.join(map(str, family(self.pids)))} --duration {seconds} --warmup 0 --json"
            command = [binary, "bench", *flags.split(), *self.credentials.quorate_flags()]
            done = subprocess.run(command, env=self.credentials.environment(), capture_output=True, text=True, timeout=1800, check=False)
            if not done.stdout:
                raise RuntimeError(f"quorate bench {flags} failed: {done.stderr[-2000:]}")
            seen = json.loads(done.stdout.splitlines()[-1])
            cpu = {name: seen[f"{name}_seconds"] for name in ("generator_cpu", "servers_cpu")}
            return {"count": seen["operations"], "seconds": seconds, "errors": seen["errors"]} | cpu

        return load

    def etcd_benchmark(self, words: str) -> Load:
        def send(requests: int) -> Sample:
            endpoints = ",".join(map(self.credentials.url, self.addresses))
            text = run(os.environ["ETCD_BENCHMARK"], "--endpoints", endpoints, *self.credentials.certificate_flags(), *words.split(), "--total", requests)
            if not (total := re.search(r"Total:\s+([\d.]+) secs", text)):
                raise RuntimeError(f"no request of etcd's benchmark succeeded: {text}")
            errors = sum(map(int, re.findall(r"^\s*\[(\d+)\]", text.partition("Error distribution")[2], re.MULTILINE)))
            return {"count": requests - errors, "seconds": float(total[1]), "errors": errors}

        return timed(self.pids, send, 3000)

    def redis_benchmark(self, *words: str) -> Load:
        """The program fails at the first error reply."""

        def send(requests: int) -> Sample:
            host, port = self.addresses[0].split(":")
            *_, result = csv.reader(run("redis-benchmark", "-h", host, "-p", port, "--csv", "-n", requests, *words).splitlines())
            return {"count": requests, "seconds": requests / float(result[1])}

        return timed(self.pids, send, 10_000)

    def transfers(self, flags: list[str], url: Callable[[], str], source: str, is_upload: bool) -> Load:
        """One curl sends or fetches whole copies of the file, one after the other. It counts MB, and the time until the last reply."""

        def send(requests: int) -> Sample:
            each = [word for _ in range(requests) for word in (*(["-T", source] if is_upload else ["-L"]), "-o", os.devnull, url())]
            size = "%{size_upload}" if is_upload else "%{size_download}"
            numbers = list(map(float, run(*CURL, "--fail-early", *flags, "-w", size + " %{time_total}\n", *each).split()))
            assert numbers[::2] == [os.path.getsize(source)] * requests, f"a transfer is incomplete: {numbers}"
            return {"count": sum(numbers[::2]) / MB, "seconds": sum(numbers[1::2])}

        return timed(self.pids, send, 1)
