"""Waits for conditions. The limits detect a hang, and say nothing about speed."""

import http.client
import time
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")
PATIENCE_S = 120.0


def wait_until(what: str, condition: Callable[[], T | None], seconds: float = PATIENCE_S) -> T:
    """Returns the condition's first true value. The pauses grow with the wait."""
    began = time.monotonic()
    while not (value := condition()):
        waited = time.monotonic() - began
        assert waited < seconds, f"waited {seconds:.0f} s in vain for {what}"
        time.sleep(min(0.02 + waited / 10, 1))
    return value


def eventually(attempt: Callable[[], T], *errors: type[Exception], seconds: float = PATIENCE_S) -> T:
    """Repeats an attempt while it raises one of the errors: by default, a failed assertion or connection."""
    retried, end = errors or (AssertionError, OSError, http.client.HTTPException), time.monotonic() + seconds

    def succeeds() -> tuple[T] | None:
        try:
            return (attempt(),)
        except retried:
            if time.monotonic() > end:
                raise
            return None

    return wait_until("a successful attempt", succeeds, float("inf"))[0]
