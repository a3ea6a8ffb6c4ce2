"""Runs hadoop_fs.txt with any implementation of `hadoop fs`. To record it again from Apache HDFS:

    python -m tests.files.hadoop_script "$(tests/files/setup-engines spark-3.5)" HOST:PORT
"""

import getpass
import gzip
import os
import re
import shlex
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

from tests.harness import run

SCRIPT = Path(__file__).with_name("hadoop_fs.txt")
# These runs are too short for the optimising compiler to pay off.
JAVA = {"JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC", "LC_ALL": "C.UTF-8"}
# Runs commands in a directory, and returns the output and the exit code of each.
Shell = Callable[[list[list[str]], Path], list[tuple[str, int]]]


def shell_of_spark(spark: Path, address: str, commands: list[list[str]], folder: Path) -> list[tuple[str, int]]:
    (jars,) = spark.glob("lib/*/site-packages/pyspark/jars")
    (folder / "core-site.xml").write_text("<configuration/>")
    command = ["java", "-cp", f".:{jars}/*", SCRIPT.parent / "clients/Shell.java", f"webhdfs://{address}"]
    parts = run(*command, cwd=folder, env=os.environ | JAVA, input="".join("\t".join(words) + "\n" for words in commands)).stdout.split("\0")
    return list(zip(parts[:-1:2], map(int, parts[1::2]), strict=True))


def transcript(shell: Shell, user: str = getpass.getuser()) -> str:
    heading, _, script = SCRIPT.read_text().partition("\n")
    lines = re.findall(r"^\$ (.*)", script, re.MULTILINE)
    with tempfile.TemporaryDirectory() as name:
        local = Path(name)
        (local / "tree/empty").mkdir(parents=True)
        (local / "tree/big").write_bytes(bytes(range(256)) * 6000)
        (local / "one").write_text("one\n")
        (local / "two").write_text("two and two\n")
        (local / "three.gz").write_bytes(gzip.compress(b"three\n"))
        results = shell([shlex.split(line) for line in lines], local)
    text = f"{heading}\n"
    for line, (output, code) in zip(lines, results, strict=True):
        # HDFS truncates in the background, and Quorate at once.
        text += f"$ {line}\n" + re.sub(r"^Waiting for .*\n", "", output) + f"[exit {code}]\n" * (code != 0)
    return re.sub(r"\d{4}-\d\d-\d\d \d\d:\d\d", "DATE TIME", text).replace(f" {user} supergroup ", " USER supergroup ")


if __name__ == "__main__":
    SCRIPT.write_text(transcript(partial(shell_of_spark, Path(sys.argv[1]), sys.argv[2])))
