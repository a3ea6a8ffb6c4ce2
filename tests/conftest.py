"""The options, markers and fixtures of all tests."""

import os
import random
import re
import shutil
from collections.abc import Callable, Generator, Iterator
from pathlib import Path

import pytest

from tests.harness import Cluster, User, isolation, tools, verdict
from tests.harness.paths import LOGS


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("quorate")
    group.addoption("--long", action="store_true", help="also run the tests that are marked long, timed or release")
    group.addoption("--seed", type=int, help="the seed of the tests' random choices (default: a fresh one)")
    group.addoption("--scale", type=float, default=1.0, help="multiply the rounds and sizes of the long tests")
    group.addoption("--schedule", type=Path, help="a file that the soak plays instead of drawing a schedule")
    group.addoption("--install", action="store_true", help="only build and install what the selected tests need")


def pytest_configure(config: pytest.Config) -> None:
    # The processes of a parallel run inherit the variable.
    if config.option.seed is None:
        config.option.seed = int(os.environ.setdefault("QUORATE_TEST_SEED", str(random.randrange(1, 10**9))))


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    long = [item for item in items if any(map(item.get_closest_marker, ("long", "timed", "release")))]
    for item in long:
        item.add_marker(pytest.mark.long)
        if not item.get_closest_marker("timeout"):
            item.add_marker(pytest.mark.timeout(6 * 3600))
    if not config.option.long:
        config.hook.pytest_deselected(items=long)
        items[:] = [item for item in items if not item.get_closest_marker("long")]
    slow_files = {item.path for item in items if item.get_closest_marker("first")}
    items.sort(key=lambda item: item.path not in slow_files)


def needs_of(item: pytest.Item) -> list[tools.Tool]:
    return [tool for marker in item.iter_markers("needs") for tool in marker.args]


def lack_of(item: pytest.Item) -> str | None:
    return next(filter(None, (tool.lack() for tool in needs_of(item))), None)


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> bool | None:
    if not session.config.option.install or session.config.option.collectonly or session.testsfailed:
        return None
    if not session.items:
        pytest.exit("no test is selected; a long test needs --long", pytest.ExitCode.NO_TESTS_COLLECTED)
    tools.install([*tools.ALWAYS, *(tool for item in session.items if not lack_of(item) for tool in needs_of(item))])
    return True


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    if lack := lack_of(item):
        pytest.skip(lack)
    verdict.evidence_dir = LOGS / re.sub(r"\W+", "-", item.nodeid.removeprefix("tests/"))[:200]
    shutil.rmtree(verdict.evidence_dir, ignore_errors=True)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.failed:
        verdict.keep_evidence()
        if verdict.evidence_dir.exists():
            report.sections.append(("The nodes' logs", str(verdict.evidence_dir)))
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    """Names each skipped test in the form that .ci/steps.sh collects."""
    for report in terminalreporter.stats.get("skipped", []):
        lack = report.longrepr[2].removeprefix("Skipped: ").replace(" ", "-")
        terminalreporter.write_line(f"SKIP  {report.nodeid} [needs {lack}]")
    if not config.option.install and not config.option.collectonly:
        terminalreporter.write_line(f"to repeat the random choices, add --seed {config.option.seed}")


@pytest.fixture(scope="module", autouse=True)
def isolated(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    tmp_path_factory.getbasetemp()  # It is made at its first use, and must outlast this file.
    with isolation.isolated():
        yield
        verdict.close_all()


@pytest.fixture(autouse=True)
def judged(seed: int) -> Iterator[None]:
    random.seed(seed)
    with verdict.judged():
        yield


@pytest.fixture(scope="session")
def seed(pytestconfig: pytest.Config) -> int:
    return int(pytestconfig.option.seed)


@pytest.fixture(scope="session")
def scaled(pytestconfig: pytest.Config) -> Callable[[int], int]:
    """Applies --scale to a number of rounds, or to a size."""
    return lambda full: max(1, round(full * pytestconfig.option.scale))


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """Three voters for this test alone."""
    with Cluster() as cluster:
        yield cluster


@pytest.fixture(scope="module")
def shared() -> Iterator[Cluster]:
    """Three voters for the tests of one file that break nothing."""
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def admin(shared: Cluster, tmp_path: Path) -> User:
    """The administrator of the shared cluster, in an empty working directory."""
    return shared.admin.but(home=tmp_path)
