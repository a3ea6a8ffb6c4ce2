"""Runs a compiled package of Go tests."""

import collections
import re
import subprocess
from pathlib import Path
from typing import Any

from tests.harness import run


def go_test(program: Path, pattern: str, minutes: int, output: Path, *flags: object, judge_exit: bool = True, **options: Any) -> dict[str, str]:
    """Returns PASS, FAIL or SKIP for each test at the top level. With `judge_exit`, the program must also reach its end."""
    with output.open("w") as file:
        done = run(program, "-test.v", f"-test.timeout={minutes}m", f"-test.run={pattern}", *flags, code=None, timeout=60 * (minutes + 1),
                   stdout=file, stderr=subprocess.STDOUT, **options)
    printed = output.read_text(errors="replace")
    # The tests start their own nodes, and repeat what these log.
    assert not re.search(r"panicked at|this is a bug, please report", printed), f"a node has panicked; see {output}"
    print(output, dict(collections.Counter(re.findall(r"(?m)^ *--- (PASS|FAIL|SKIP)", printed))))
    outcomes = {name: outcome for outcome, name in re.findall(r"(?m)^--- (PASS|FAIL|SKIP): (\S+)", printed)}
    if judge_exit:
        assert re.search(r"(?m)^(PASS|FAIL)$", printed) and (done.returncode == 0 or "FAIL" in outcomes.values()), f"the run has broken off; see {output}"
    return outcomes


def check_outcomes(outcomes: dict[str, str], known: Path | None = None) -> None:
    """Only the tests that begin a line of the file may fail."""
    failed = {name for name, outcome in outcomes.items() if outcome == "FAIL"}
    unexpected = failed - set(re.findall(r"(?m)^Test\S+", known.read_text() if known else ""))
    print(dict(collections.Counter(outcomes.values())))
    assert "PASS" in outcomes.values() and not unexpected, f"these have failed: {sorted(unexpected)}"
