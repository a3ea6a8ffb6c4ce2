"""A baseline for tail latency. Some virtual machines are throttled whenever all their cores are busy, whatever runs on them."""

import contextlib
import os
import subprocess
from collections.abc import Iterator


@contextlib.contextmanager
def busy_cores() -> Iterator[None]:
    """Runs an endless loop on each core, at the lowest priority."""
    loops = [subprocess.Popen(["nice", "-n", "19", "sh", "-c", "while :; do :; done"]) for _ in os.sched_getaffinity(0)]
    try:
        yield
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()
