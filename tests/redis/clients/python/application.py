"""What the Python applications of ../../test_applications.py share."""

import itertools
import select
import sys
from collections.abc import Iterator

BACKLOG = range(100)


def rounds() -> Iterator[int]:
    """Counts from 1 until the standard input ends, and prints each number once its round is done."""
    for number in itertools.count(1):
        yield number
        print(number, flush=True)
        if select.select([sys.stdin], [], [], 0.2)[0]:
            return
