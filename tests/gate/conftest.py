"""A scratch repository for the scripts that look at commits."""

import os
from pathlib import Path

import pytest

from tests.harness import run


class Checkout:
    def __init__(self, root: Path) -> None:
        self.root, self.environment = root, {"PATH": os.environ["PATH"], "PYTHONDONTWRITEBYTECODE": "1"}
        self.shell("git init -q -b main; git config user.name test; git config user.email test@localhost; echo /target >.gitignore")
        self.commit()

    def shell(self, script: str) -> None:
        run("sh", "-ec", script, cwd=self.root, env=self.environment)

    def commit(self) -> None:
        self.shell("echo line >>file; git add .; git commit -qm change")


@pytest.fixture
def checkout(tmp_path: Path) -> Checkout:
    return Checkout(tmp_path)
