"""The record of a drill, for people to read."""

import re
import textwrap
import time
from pathlib import Path

LINES_MAX = 40


def without_secrets(text: str) -> str:
    return re.sub(r"qrt1_\S+", "TOKEN", text)


class Transcript:
    def __init__(self, path: Path) -> None:
        self.file = path.open("w", buffering=1)
        self.began = time.monotonic()

    def heading(self, title: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self.began), 60)
        self.file.write(f"\n## {title} [{minutes}:{seconds:02}]\n\n")

    def note(self, text: str) -> None:
        self.file.write(f"# {text}\n")

    def command(self, host: str, line: str) -> None:
        self.file.write(f"{host}$ {without_secrets(line)}\n")

    def outcome(self, printed: str, status: int) -> None:
        lines = without_secrets(printed).strip("\n").splitlines()
        if len(lines) > LINES_MAX:
            lines[LINES_MAX // 2:-LINES_MAX // 2] = ["..."]
        if status != 0:
            lines.append(f"(exit code {status})")
        self.file.writelines(textwrap.indent(line, "    ") + "\n" for line in lines)
