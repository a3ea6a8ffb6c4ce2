"""Finds the commands in a page of the manual, and the output that the page shows.

A command must exit with 0, or with the code in its comment (`# ... exits with 1`).
To leave one out, put this above its block: `<!-- not run: FIRST WORDS: REASON -->`. Without first words, it leaves out the block.
outputs.py has the rules for `console` blocks.
"""

import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass

from tests.harness import ROOT

from .outputs import Shown

DOCS = ROOT / "docs"
BLOCK = re.compile(r"((?:^<!-- (?:not run|varies): [^\n]*? -->\n)*)^```(\w+)\n(.*?)^```", re.DOTALL | re.MULTILINE)
NOT_RUN = re.compile(r"<!-- not run: (.*?): .+? -->")
VARIES = re.compile(r"<!-- varies: (.*) -->")
# A block that test_deployment.py runs.
ON_HOSTS = re.compile(r"^<!-- at: .*?^```$", re.DOTALL | re.MULTILINE)
# A line and its here-document are one command.
COMMAND = r"(?!#).*<<'END'\n(?:.*\n)*?END$|(?!#).+$"


@dataclass(frozen=True)
class Command:
    line: str
    # Only a `console` block shows output.
    shown: Shown | None = None

    @property
    def exit_code(self) -> int:
        found = re.search(r"#.*\bexits with (\d+)", self.line)
        return int(found[1]) if found else 0

    def difference(self, printed: str) -> str:
        """Empty unless the page shows another output."""
        return self.shown.difference(self.line, printed) if self.shown else ""


def commands_of_page(page: str) -> Iterator[Command]:
    for marks, language, text in BLOCK.findall(ON_HOSTS.sub("", (ROOT / page).read_text())):
        yield from (it for it in commands(text, language, marks) if not it.line.startswith(tuple(NOT_RUN.findall(marks))))


def commands(text: str, language: str = "sh", marks: str = "") -> list[Command]:
    """`marks` has the comments above the block."""
    match language:
        case "python":
            return [Command(f"{sys.executable} - <<'END'\n{text}\nEND")]
        case "crontab":
            # The command follows five time fields and a user. Cron requires percent signs to be escaped.
            return [Command(line.split(None, 6)[6].replace("\\%", "%")) for line in text.splitlines()]
        case "sh":
            return [Command(line) for line in re.findall(f"^(?:{COMMAND})", text.replace("\\\n", " "), re.MULTILINE)]
        case "console":
            assert text.startswith("$ "), f"a console block starts with a command:\n{text}"
            found = re.findall(rf"^\$ ({COMMAND})\n((?:(?!\$ ).*\n)*)", text.replace("\\\n", " "), re.MULTILINE)
            return [Command(line, Shown(output, VARIES.findall(marks))) for line, output in found]
    return []
