"""Finds the commands in a page of the manual.

A command must exit with 0, or with the code in its comment (`# ... exits with 1`).
To leave one out, put this above its block: `<!-- not run: FIRST WORDS: REASON -->`.
"""

import re
import sys
from collections.abc import Iterator

from tests.harness import ROOT

DOCS = ROOT / "docs"
BLOCK = re.compile(r"((?:^<!-- not run: .*? -->\n)*)^```(\w+)\n(.*?)^```", re.DOTALL | re.MULTILINE)
NOT_RUN = re.compile(r"<!-- not run: (.*?): .+? -->")
# A block that test_deployment.py runs.
ON_HOSTS = re.compile(r"^<!-- at: .*?^```$", re.DOTALL | re.MULTILINE)


def commands_of_page(page: str) -> Iterator[str]:
    for marks, language, text in BLOCK.findall(ON_HOSTS.sub("", (ROOT / page).read_text())):
        yield from (line for line in commands(text, language) if not line.startswith(tuple(NOT_RUN.findall(marks))))


def commands(text: str, language: str = "sh") -> list[str]:
    match language:
        case "python":
            return [f"{sys.executable} - <<'END'\n{text}\nEND"]
        case "crontab":
            # The command follows five time fields and a user. Cron requires percent signs to be escaped.
            return [line.split(None, 6)[6].replace("\\%", "%") for line in text.splitlines()]
        case "sh":
            # A line and its here-document are one command.
            return re.findall(r"^(?!#).*<<'END'\n(?:.*\n)*?END$|^(?!#).+$", text.replace("\\\n", " "), re.MULTILINE)
    return []


def exit_code(line: str) -> int:
    found = re.search(r"#.*\bexits with (\d+)", line)
    return int(found[1]) if found else 0
