"""Types the blocks of a page in docs/runbooks, in their order."""

import re

from cluster import wait_until
from manual import DOCS
from year_hosts import PATIENCE_S, Host

FOLDER = DOCS / "runbooks"
HEADING_OR_BLOCK = re.compile(r"^#+ (?P<heading>[^\n]*)$|^ *```\w*\n(?P<block>.*?)^ *```$", re.MULTILINE | re.DOTALL)


class Runbook:
    def __init__(self, name: str) -> None:
        # The blocks that are still to be used, each with its heading.
        self.blocks: list[tuple[str, str]] = []
        heading = ""
        for found in HEADING_OR_BLOCK.finditer((FOLDER / f"{name}.md").read_text()):
            heading = found["heading"] or heading
            if found["block"]:
                self.blocks.append((heading, found["block"]))

    def take(self, heading: str) -> str:
        """Returns the next block, which must be under this heading."""
        found, block = self.blocks.pop(0)
        assert found == heading, f"the next block is under `{found}`, not `{heading}`"
        return block

    def type(self, heading: str, *hosts: Host, values: dict[str, str] | None = None) -> str:
        """Types the next block on each host, and returns the output."""
        block = self.take(heading)
        return "".join(type_block(host, block, values or {}) for host in hosts)


def type_block(host: Host, block: str, values: dict[str, str]) -> str:
    """`values` replaces the block's placeholders and examples."""
    for example, value in values.items():
        assert example in block, f"no `{example}` in:\n{block}"
        block = block.replace(example, value)
    return "".join(type_line(host, line) for line in block.splitlines())


def type_line(host: Host, line: str) -> str:
    """Only `status --strict` is repeated. Any other command must end as the page says at its first try."""
    if line.endswith("quorate status --strict"):
        attempts = []

        def succeeds() -> bool:
            attempts.append(host.run(line))
            return attempts[-1].returncode == 0
        host.transcript.command(host.name, line)
        try:
            wait_until(f"`{line}` on {host.name}", succeeds, PATIENCE_S, 2)
        finally:
            host.transcript.outcome(attempts[-1].stdout + attempts[-1].stderr, attempts[-1].returncode)
        return attempts[-1].stdout
    status = re.search(r"#.*\bexits with (\d+)", line)
    return host.type(line, int(status[1]) if status else 0)
