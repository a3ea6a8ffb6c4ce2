import shutil
from collections.abc import Iterator

import pytest

from .private import private
from .terminal import Terminal


@pytest.fixture
def terminal() -> Iterator[Terminal]:
    """On a machine that has never had Quorate."""
    with private("/etc", "/var/lib"):
        for directory in ("/etc/quorate", "/var/lib/quorate"):
            shutil.rmtree(directory, ignore_errors=True)
        yield Terminal()
