"""RQ as an application of ../../applications.py."""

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
            assert Queue(connection=connection).enqueue("operator.mul", number, number).latest_result(timeout=120).return_value == number * number
        subprocess.run([*WORKER, "--burst", "--worker-class", "rq.SimpleWorker", "backlog"], stdout=sys.stderr, check=True)
        assert [job.return_value() for job in backlog] == [number * number for number in BACKLOG]
        assert worker.poll() is None
    finally:
        worker.terminate()
