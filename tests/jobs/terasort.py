"""Input for a sort in the style of TeraGen, and a check of its output in the style of TeraValidate."""

import base64
import random
import zlib
from collections.abc import Iterable
from pathlib import Path


def generate(path: Path, megabytes: int) -> tuple[int, int]:
    """Writes lines of 100 bytes: a random key of 10, a TAB and 88 random characters. Returns their number and checksum."""
    source, checksum = random.Random(1), 0
    with path.open("wb") as file:
        for _ in range(megabytes):
            block = bytearray(base64.b64encode(source.randbytes(750_000)))
            block[10::100], block[99::100] = b"\t" * 10_000, b"\n" * 10_000
            checksum += sum(map(zlib.crc32, bytes(block).splitlines(keepends=True)))
            file.write(block)
    return megabytes * 10_000, checksum


def validate(lines: Iterable[bytes]) -> tuple[int, int]:
    """Checks that keys never decrease. Returns the number of lines and their checksum, which does not depend on order."""
    count, checksum, previous = 0, 0, b""
    for line in lines:
        assert previous <= line, f"line {count + 1} is out of order"
        count, checksum, previous = count + 1, checksum + zlib.crc32(line), line[:10]
    return count, checksum
