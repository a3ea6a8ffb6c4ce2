"""Starts another S3 server, with a script that takes `start DIR PORT` and `stop DIR`."""

import os
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

PROGRAMS = Path(__file__).resolve().parents[2] / "target" / "s3-rivals"
# The scripts refuse to start if one of their 50 ports is in use.
PORT = 10_100


def exported(file: Path) -> dict[str, str]:
    return dict(word.split("=", 1) for word in shlex.split(file.read_text()) if "=" in word)


@contextmanager
def rival(script: Path) -> Iterator[dict[str, str]]:
    """Yields the AWS variables, and all endpoints in `S3_ENDPOINTS`."""
    with tempfile.TemporaryDirectory() as place:
        subprocess.run([script, "start", place, str(PORT)], env={"RIVALS_HOME": str(PROGRAMS), **os.environ}, check=True, stdout=subprocess.DEVNULL)
        try:
            yield exported(Path(place, "env"))
        finally:
            subprocess.run([script, "stop", place], check=True)
