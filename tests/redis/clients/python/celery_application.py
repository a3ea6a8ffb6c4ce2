"""Celery as an application of ../../test_applications.py. With an argument, this file is the worker."""

import os
import subprocess
import sys

from application import BACKLOG, rounds
from celery import Celery

# Celery refuses a `rediss` URL that does not say whether to check the certificate.
URL = os.environ["REDIS_URL"] + "?ssl_cert_reqs=required"
app = Celery("application", broker=URL, backend=URL)


def multiply(first: int, second: int) -> int:
    return first * second


product = app.task(name="product")(multiply)


def main() -> None:
    backlog = [product.apply_async((number, number), queue="backlog") for number in BACKLOG]
    with subprocess.Popen([sys.executable, __file__, "worker"], stdin=subprocess.DEVNULL, stdout=sys.stderr) as worker:
        try:
            for number in rounds():
                assert product.delay(number, number).get() == number * number
            assert len(app.control.add_consumer("backlog", reply=True, timeout=60, limit=1)) == 1
            assert [job.get() for job in backlog] == [number * number for number in BACKLOG]
            assert worker.poll() is None
        finally:
            worker.terminate()


if sys.argv[1:]:
    app.worker_main(["--quiet", "worker", "--concurrency", "1", "--loglevel", "WARNING"])
else:
    main()
