"""One browser for each file, and one tab for each test."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness import Cluster, Nodes
from tests.harness.browser import Browser, Page

from .console import Console


@pytest.fixture(scope="module")
def browser(shared: Nodes) -> Iterator[Browser]:
    """It starts after the cluster has set up the network."""
    with Browser() as browser:
        yield browser


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    """An error in its console fails the test."""
    with browser.page() as page:
        yield page
        assert not page.problems


@pytest.fixture
def console(shared: Cluster, browser: Browser, tmp_path: Path) -> Iterator[Console]:
    with Console(browser, shared, tmp_path) as console:
        yield console
        console.check()
