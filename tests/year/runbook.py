"""Types the blocks of a page in docs/runbooks, in their order."""

import re

from tests.manual.hosts import Machine
from tests.manual.pages import DOCS

FOLDER = DOCS / "runbooks"
HEADING_OR_BLOCK = re.compile(r"^#+ (?P<heading>[^\n]*)$|(?P<marks>(?:^<!-- varies: [^\n]* -->\n)*)^ *```\w*\n(?P<block>.*?)^ *```$", re.MULTILINE | re.DOTALL)
# The files that going-live.md tells the operator to keep elsewhere.
SECRETS = ("password", "recovery-secret")
VERIFY_BACKUP = "quorate backup verify --repository /mnt/backups/site --password-file password"


class Runbook:
    def __init__(self, name: str) -> None:
        # The blocks that are still to be used, each with its heading and the comments above it.
        self.blocks: list[tuple[str, str, str]] = []
        heading = ""
        for found in HEADING_OR_BLOCK.finditer((FOLDER / f"{name}.md").read_text()):
            heading = found["heading"] or heading
            if found["block"]:
                self.blocks.append((heading, found["block"], found["marks"]))

    def take(self, heading: str) -> str:
        """Returns the next block, which must be under this heading."""
        found, block, _ = self.blocks.pop(0)
        assert found == heading, f"the next block is under `{found}`, not `{heading}`"
        return block

    def type(self, heading: str, *hosts: Machine, values: dict[str, str] | None = None) -> str:
        """Types the next block on each host, and returns the output. `values` replaces its placeholders and examples."""
        marks = self.blocks[0][2]
        block = self.take(heading)
        for example, value in (values or {}).items():
            assert example in block, f"no `{example}` in:\n{block}"
            block = block.replace(example, value)
        return "".join(host.type_block(block, marks=marks) for host in hosts)
