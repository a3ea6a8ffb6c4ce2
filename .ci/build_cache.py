"""build_cache.py DIRECTORY COMMAND...: runs the command with DIRECTORY as Cargo's build directory.

Cargo decides what to rebuild by modification times, which say nothing when checkouts share a build directory. So a
file gets the time that it had in the previous run if its content is the same, and the current time otherwise.
"""

import fcntl
import hashlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
# Cargo does not notice that these variables have another value in another checkout.
EMBEDS_PATH = re.compile(rb'env!\("CARGO_(MANIFEST|BIN_EXE|TARGET)')


def digests(root: Path) -> dict[str, str]:
    """Digests of the checkout's files and folders. A build script that watches a folder reads the folder's time."""
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=root)
    files = [Path(os.fsdecode(name)) for name in listed.split(b"\0") if (root / os.fsdecode(name)).is_file()]
    contents = {}
    for file in files:
        content = (root / file).read_bytes()
        contents[file] = content + bytes(root) if EMBEDS_PATH.search(content) else content
    for folder in {folder for file in files for folder in file.parents[:-1]}:
        contents[folder] = b"/".join(sorted(os.listdir(bytes(root / folder))))
    return {str(path): hashlib.sha256(content).hexdigest() for path, content in contents.items()}


def run(root: Path, directory: Path, command: list[str]) -> int:
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        record, now = directory / "times.json", time.time_ns()
        previous = json.loads(record.read_text()) if record.exists() else {}
        # A run that is killed leaves no record, so the next run rebuilds all of our crates.
        record.unlink(missing_ok=True)
        times = {}
        for name, digest in digests(root).items():
            old_digest, old_time = previous.get(name, (None, None))
            mtime = old_time if old_digest == digest else now
            os.utime(root / name, ns=(mtime, mtime))
            times[name] = (digest, (root / name).stat().st_mtime_ns)

        status = subprocess.call(command, env={**os.environ, "CARGO_BUILD_BUILD_DIR": str(directory)})

        # A file that changed during the run may have been compiled with either content.
        unchanged = {name: entry for name, entry in times.items() if (root / name).exists() and (root / name).stat().st_mtime_ns == entry[1]}
        record.with_suffix(".new").write_text(json.dumps(unchanged))
        record.with_suffix(".new").rename(record)
    return status


if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    sys.exit(run(ROOT, Path(sys.argv[1]), sys.argv[2:]))
