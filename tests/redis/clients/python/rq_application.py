"""RQ as an application of ../../test_applications.py."""

import os
import subprocess
import sys
from pathlib import Path

from application import BACKLOG, rounds
from redis import Redis
from rq import Queue

URL = os.environ["REDIS_URL"]
WORKER = [str(Path(sys.executable).with_name("rq")), "worker", "--url", URL, "--logging_level", "WARNING"]

connection = Redis.from_url(URL)
backlog = [Queue("backlog", connection).enqueue("operator.mul", number, number) for number in BACKLOG]
with subprocess.Popen(WORKER, stdin=subprocess.DEVNULL, stdout=sys.stderr) as worker:
    try:
        for number in rounds():
            job = Queue(connection=connection).enqueue("operator.mul", number, number)
            # A longer wait would exceed redis-py's default timeout while the worker starts.
            while not (result := job.latest_result(timeout=1)):
                assert worker.poll() is None
            assert result.return_value == number * number
        subprocess.run([*WORKER, "--burst", "--worker-class", "rq.SimpleWorker", "backlog"], stdout=sys.stderr, check=True)
        assert [job.return_value() for job in backlog] == [number * number for number in BACKLOG]
        assert worker.poll() is None
    finally:
        worker.terminate()
