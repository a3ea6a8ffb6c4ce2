"""What clients saw, in the form that `quorate check` reads (docs/testing/histories.md)."""

import contextlib
import itertools
import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from .paths import QUORATE
from .processes import run

Operation = dict[str, Any]


class History:
    def __init__(self) -> None:
        self.operations: list[Operation] = []
        self._ids = itertools.count()

    @contextlib.contextmanager
    def record(self, client: int, f: str, key: object, value: object = None) -> Iterator[Operation]:
        """The block sets `result`. If it raises, a write may have happened, unless the block has set `type` to `fail`."""
        operation: Operation = {"client": client, "id": next(self._ids), "f": f, "key": key, "call": time.monotonic_ns()}
        operation |= {"type": "fail" if f == "read" else "info"} | ({} if value is None else {"value": value})
        self.operations.append(operation)
        yield operation
        operation |= {"type": "ok", "return": time.monotonic_ns(), "result": operation.get("result")}

    def check(self, file: Path, *flags: str, only: Callable[[Operation], bool] = lambda _: True) -> None:
        """Fails unless the checker says yes. A history without a read or without a write proves nothing, so it fails too."""
        operations = list(filter(only, self.operations))
        file.write_text("".join(json.dumps(it) + "\n" for it in operations))
        assert {it["f"] == "read" for it in operations if it["type"] == "ok"} == {True, False}, f"{file.name} lacks answered reads or writes"
        run(QUORATE, "check", file, "--timeout", "5m", *flags)
