"""Wall clocks that a test can set while the nodes run."""

import glob
from pathlib import Path


def clock_from_file(file: Path) -> dict[str, str]:
    """The environment of a process whose clock is ahead by the seconds in a file, such as `+60`. libfaketime reads it again every second."""
    library, = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    return {"LD_PRELOAD": library, "FAKETIME_TIMESTAMP_FILE": str(file), "FAKETIME_CACHE_DURATION": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1", "NO_FAKE_STAT": "1"}
