"""Runs hadoop_fs.txt with any implementation of `hadoop fs`. UPDATE_GOLDENFILES=1 records the output instead of comparing it."""

import difflib
import getpass
import gzip
import os
import re
import shlex
import tempfile
from collections.abc import Callable
from pathlib import Path

SCRIPT = Path(__file__).with_name("hadoop_fs.txt")
# Runs commands in a directory, and returns the output and the exit code of each.
Shell = Callable[[list[list[str]], Path], list[tuple[str, int]]]


def transcript(line: str, output: str, code: int) -> str:
    output = re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d", "DATE TIME", output)
    output = output.replace(f" {getpass.getuser()} supergroup ", " USER supergroup ")
    # HDFS truncates in the background, and Quorate at once.
    output = re.sub(r"^Waiting for .*\n", "", output)
    return f"$ {line}\n{output}" + f"[exit {code}]\n" * (code != 0)


def check(shell: Shell) -> str:
    expected = SCRIPT.read_text()
    lines = re.findall(r"^\$ (.*)", expected, re.MULTILINE)
    with tempfile.TemporaryDirectory() as name:
        local = Path(name)
        (local / "tree/empty").mkdir(parents=True)
        (local / "tree/big").write_bytes(bytes(range(256)) * 6000)
        (local / "one").write_text("one\n")
        (local / "two").write_text("two and two\n")
        (local / "three.gz").write_bytes(gzip.compress(b"three\n"))
        results = shell([shlex.split(line) for line in lines], local)
    found = expected[: expected.index("$ ")] + "".join(transcript(line, *result) for line, result in zip(lines, results, strict=True))
    if "UPDATE_GOLDENFILES" in os.environ:
        SCRIPT.write_text(found)
    else:
        assert found == expected, "\n".join(difflib.unified_diff(expected.splitlines(), found.splitlines(), "HDFS", "found", n=2))
    return f"{len(lines)} commands"
