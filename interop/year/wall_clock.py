"""One time of day for the drill, its clients and all hosts, which the drill can put ahead."""

import os
import struct
import subprocess
import sys
from pathlib import Path
from typing import NoReturn

VARIABLE = "WALL_CLOCK_FILE"
FILE = Path("/run/wall-clock")
LIBRARY = "/run/wall-clock.so"
DAY_S = 86_400


def is_installed() -> bool:
    return VARIABLE in os.environ


def install() -> NoReturn:
    """Starts this script again with the library preloaded."""
    subprocess.run(["cc", "-O1", "-shared", "-fPIC", "-o", LIBRARY, Path(__file__).with_suffix(".c"), "-ldl"], check=True)
    FILE.write_bytes(struct.pack("q", 0))
    FILE.chmod(0o644)
    os.chmod(LIBRARY, 0o755)
    os.execve(sys.executable, [sys.executable, *sys.argv], os.environ | {VARIABLE: str(FILE), "LD_PRELOAD": LIBRARY})


def is_ahead() -> bool:
    return FILE.exists() and any(FILE.read_bytes())


def set_day(day: int) -> None:
    """The drill begins on day 0."""
    with FILE.open("r+b") as file:
        file.write(struct.pack("q", day * DAY_S))
