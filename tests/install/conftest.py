from collections.abc import Iterator

import pytest

from tests.manual.private import private


@pytest.fixture(scope="module", autouse=True)
def system(isolated: None) -> Iterator[None]:
    """No test in this folder can change the real machine's installation."""
    with private("/etc", "/usr", "/var"):
        yield
