"""Compares the output that a page shows with what the command has printed.

A `console` block has commands after `$ `, each followed by its output. These may differ from the page:

- spaces and blank lines;
- times and ids: dates, durations, node names, hexadecimal numbers and tokens;
- whatever `...` stands for: some lines if it is alone on its line, and else part of one;
- what matches the regular expression in a line `<!-- varies: REGEX -->` above the block.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass

TIMES_AND_IDS = (
    r"\b\d{4}-\d\d-\d\d(?:[T ]\d\d:\d\d(?::\d\d(?:\.\d+)?)?(?:Z| UTC)?)?",
    r"\b\d\d:\d\d:\d\d(?:\.\d+)?",
    r"\b\d[\d,.]* ?(?:ns|µs|ms|s|min|h)(?: \d+ (?:s|min))?\b",
    r"\bn\d+\b",
    r"\bqrt1_\S+",
    r"\b0x[0-9a-f]+\b",
    r"\b[0-9a-f]{12,}\b",
    r"(?<=\bpid )\d+",
)
ELLIPSIS = "..."
COLOUR = re.compile(r"\x1b\[[0-9;]*m")


@dataclass(frozen=True)
class Shown:
    """A command without text below it must print nothing."""

    text: str
    varies: Sequence[str] = ()

    def pattern(self) -> str:
        kinds = [*self.varies, *TIMES_AND_IDS]
        variable = re.compile("|".join(f"(?P<k{number}>{kind})" for number, kind in enumerate(kinds)))

        def literal(text: str) -> str:
            return ".*".join(map(re.escape, text.split(ELLIPSIS)))

        def line_pattern(line: str) -> str:
            if line == ELLIPSIS:
                return r"(?:.*\n)*"
            parts, end = [], 0
            for found in variable.finditer(line):
                kind = next(kind for number, kind in enumerate(kinds) if found[f"k{number}"] is not None)
                parts += [literal(line[end:found.start()]), f"(?:{kind})"]
                end = found.end()
            return "".join([*parts, literal(line[end:]), r"\n"])

        return "".join(map(line_pattern, lines_of(self.text)))

    def matches(self, printed: str) -> bool:
        return re.fullmatch(self.pattern(), "".join(f"{line}\n" for line in lines_of(printed))) is not None

    def difference(self, command: str, printed: str) -> str:
        """Empty if the output matches."""
        return "" if self.matches(printed) else f"$ {command}\n--- the page shows:\n{self.text}--- the command printed:\n{printed[-6000:]}\n"


def lines_of(text: str) -> list[str]:
    return [" ".join(words) for line in COLOUR.sub("", text).splitlines() if (words := line.split())]
