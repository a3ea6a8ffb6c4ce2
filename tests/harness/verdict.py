"""Decides whether a test has passed, beyond its own assertions. Clusters, logs and workloads register here, so no test can forget to ask them."""

import contextlib
import re
import shutil
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Self, TypeVar

from .paths import LOGS
from .waiting import PATIENCE_S

T = TypeVar("T")
PANIC = re.compile(r"this is a bug|panicked at|the backtrace of the panic")
ERROR = re.compile(r'^\S+ +ERROR |"level":"ERROR"')

# Receives the logs of the current test, if it fails.
evidence_dir = LOGS / "other"
_watched: list["Watched"] = []
_reported: list[str] = []
_expected_errors: list[str] = []
_expected_panics: list[str] = []
_threads: list[threading.Thread] = []


def expect_error(*patterns: str) -> None:
    """Allows error lines that match a regular expression, until the test ends. No pattern allows a panic."""
    _expected_errors.extend(patterns)


def expect_panic(*patterns: str) -> None:
    """For a test that plants a panic."""
    _expected_panics.extend(patterns)


def report(problem: str) -> None:
    """Fails the test at its end. Unlike an exception, nothing can catch this."""
    _reported.append(problem)


class Watched:
    """Something that is judged after each test, and at the end of its `with` block."""

    def open(self) -> None:
        pass

    def problems(self) -> list[str]:
        """What has gone wrong since the last call."""
        return []

    def finish(self) -> None:
        """Makes the last checks, unless the block has failed."""

    def close(self) -> None:
        pass

    def keep_evidence(self, folder: Path) -> None:
        pass

    def __enter__(self) -> Self:
        _watched.append(self)
        try:
            self.open()
        except BaseException as error:
            self.__exit__(type(error), error, None)
            raise
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if self not in _watched:
            return
        try:
            if error:
                self._explain(error)
            else:
                self.finish()
                _fail_on(self.problems())
        except BaseException as failure:
            self._explain(failure)
            raise
        finally:
            _watched.remove(self)
            self.close()

    def _explain(self, error: BaseException) -> None:
        # The test may expect and catch the error, but not these.
        for problem in self.problems():
            error.add_note(problem)
            report(problem)
        keep_evidence()


class Log(Watched):
    """A node's log. Use it in a `with` block for a node that no cluster class has started."""

    def __init__(self, path: Path, name: str = "") -> None:
        self.path, self.name, self._judged_bytes = path, name or path.stem, 0

    def read(self) -> str:
        return self.path.read_text(errors="replace") if self.path.exists() else ""

    def problems(self) -> list[str]:
        content = self.path.read_bytes() if self.path.exists() else b""
        start = self._judged_bytes if self._judged_bytes <= len(content) else 0
        self._judged_bytes = content.rfind(b"\n") + 1
        return judge_log(self.name, content[start : self._judged_bytes].decode(errors="replace"))

    def keep_evidence(self, folder: Path) -> None:
        if self.path.exists():
            shutil.copy(self.path, folder / f"{self.name}.log")


def judge_log(name: str, text: str) -> list[str]:
    found = []
    for line in text.splitlines():
        if PANIC.search(line):
            if not any(re.search(it, line) for it in _expected_panics):
                found.append(f"{name} has panicked: {line}")
        elif ERROR.search(line) and not any(re.search(it, line) for it in _expected_errors):
            found.append(f"{name} has logged an undeclared error: {line}")
    return found[:10]


def background(work: Callable[..., T], *arguments: object) -> Future[T]:
    """Runs a function in a thread. Its exception fails the test even if nobody asks for the result, and so does a thread that never ends."""
    future: Future[T] = Future()

    def guarded() -> None:
        try:
            future.set_result(work(*arguments))
        except BaseException as error:  # noqa: BLE001  The verdict gets it.
            report(f"a thread has failed:\n{traceback.format_exc()}")
            future.set_exception(error)

    thread = threading.Thread(target=guarded, name=getattr(work, "__qualname__", None), daemon=True)
    thread.start()
    _threads.append(thread)
    return future


@contextlib.contextmanager
def step(name: str) -> Iterator[None]:
    """Names a part of a test whose parts build on each other."""
    began = time.monotonic()
    try:
        yield
    except Exception as error:
        error.add_note(f"in the step: {name}")
        raise
    print(f"{time.monotonic() - began:6.1f} s  {name}", flush=True)


@contextlib.contextmanager
def judged() -> Iterator[None]:
    """Surrounds a test or a benchmark. It closes what the test has left open, and also judges what several tests share."""
    shared, threads = len(_watched), len(_threads)
    try:
        yield
    finally:
        close_all(shared, threads)


def close_all(watched_kept: int = 0, threads_kept: int = 0) -> None:
    """Closes and judges all but the oldest few."""
    try:
        with contextlib.ExitStack() as closing:
            for left_open in _watched[watched_kept:]:
                closing.push(left_open)
        end = time.monotonic() + PATIENCE_S
        for thread in _threads[threads_kept:]:
            thread.join(max(0, end - time.monotonic()))
            if thread.is_alive():
                report(f"the thread {thread.name} does not end")
        _fail_on(_reported + [problem for it in _watched for problem in it.problems()])
    finally:
        del _threads[threads_kept:], _reported[:], _expected_errors[:], _expected_panics[:]


def keep_evidence() -> None:
    for it in _watched:
        evidence_dir.mkdir(parents=True, exist_ok=True)
        it.keep_evidence(evidence_dir)


def _fail_on(problems: list[str]) -> None:
    if problems:
        raise AssertionError("\n".join(problems))
