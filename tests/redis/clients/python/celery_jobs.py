"""Celery runs a delayed task, a chain, a chord and a failing task, with Redis as its broker and result store."""

import sys
import uuid

from celery import Celery, chord
from celery.contrib.testing.worker import start_worker


def divide(dividend: int, divisor: int) -> int:
    return dividend // divisor


def add_up(numbers: list[int]) -> int:
    return sum(numbers)


def main(host: str, port: str) -> None:
    app = Celery(broker=f"redis://{host}:{port}/0", backend=f"redis://{host}:{port}/1")
    app.conf.task_default_queue = f"celery-{uuid.uuid4()}"
    quotient, total = app.task(divide), app.task(add_up)
    with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
        assert quotient.apply_async((6, 3), countdown=0.3).get() == 2
        assert (quotient.s(100, 5) | quotient.s(4))().get() == 5
        assert chord(quotient.s(60, divisor) for divisor in range(1, 7))(total.s()).get() == 147
        assert isinstance(quotient.delay(1, 0).get(propagate=False), ZeroDivisionError)
        assert len(app.control.ping(timeout=60, limit=1)) == 1


if __name__ == "__main__":
    main(*sys.argv[1:])
