"""A pytest plugin that stands in for Ceph's setting that makes a day last ten seconds. While a test of expiry sleeps, it advances the clocks.

The nodes read their clocks through tests/harness/preload.c, from the file in QUORATE_CLOCK. They would distrust a step of more than a day.
"""

import importlib
import os
import struct
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest import mock

STEP_S, STEPS_A_DAY = 43_200, 2
ahead_s = 0


def waits_for_expiry(item: Any) -> bool:
    return "QUORATE_CLOCK" in os.environ and item.name == "test_delete_marker_expiration"


def pytest_collection_modifyitems(items: list[Any]) -> None:
    """The clocks stay ahead, so these tests run last."""
    items.sort(key=waits_for_expiry)


def let_days_pass(seconds: float) -> None:
    global ahead_s
    suite: Any = importlib.import_module("s3tests.functional")
    day_s, clock = suite.get_lc_debug_interval(), Path(os.environ["QUORATE_CLOCK"])
    for _ in range(int(seconds / day_s * STEPS_A_DAY)):
        ahead_s += STEP_S
        with clock.open("r+b") as file:
            file.write(struct.pack("q", ahead_s))
        time.sleep(day_s / STEPS_A_DAY)


def pytest_runtest_setup(item: Any) -> None:
    if waits_for_expiry(item):
        mock.patch("botocore.auth.get_current_datetime", lambda: datetime.now(UTC) + timedelta(seconds=ahead_s)).start()
        mock.patch.object(item.module, "time", mock.Mock(sleep=let_days_pass)).start()
