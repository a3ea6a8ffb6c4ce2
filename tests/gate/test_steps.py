"""A step of .ci/run that did not run, or did not decide, turns the gate red."""

import os
import re
import shlex
import subprocess
import sys
import tempfile

import pytest

from tests.harness import QUORATE, ROOT

BINARY = shlex.quote(str(QUORATE))
VERDICTS = [
    ("a script that passes is green", "step s counted echo '3 passed, 0 failed'", True),
    ("a script without cases is red", "step s counted echo '0 passed, 0 failed'", False),
    ("a script that ends early is red", "step s counted true", False),
    ("a failed case is red, whatever the exit code", "step s counted echo '3 passed, 1 failed'", False),
    ("a crash after the last case is red", "step s counted sh -c 'echo 3 passed, 0 failed; exit 3'", False),
    ("a skip without a name is red", "step s sh -c 'exit 77'", False),
    ("a skip does not excuse a failure", "step s sh -c 'echo \"SKIP  case [needs tool]\"; exit 1'", False),
    ("a failure in the background is red", "quiet_step s false & step t true", False),
    ("a step that loses its runner is red", "(runner=$BASHPID; quiet_step s kill -9 $runner); step t true", False),
]


def steps(script):
    return f'set -uo pipefail; . .ci/steps.sh\n{script}\nsummarize'


def run(script, **variables):
    """Returns whether the script is green, and the summary at the end of its output."""
    environment = {**os.environ, "CI": "true", "ALLOWED_SKIPS": "", **variables}
    with tempfile.TemporaryDirectory() as logs:
        done = subprocess.run(["bash", "-c", script], cwd=ROOT, env={**environment, "TMPDIR": logs}, capture_output=True, text=True, timeout=300, check=False)
    summary = re.search(r"(?ms)^step +seconds.*", done.stdout)
    assert summary, done
    return done.returncode == 0, summary[0]


def skip_is_red_unless_allowed(script, missing, **variables):
    for expected, settings in [
        (False, {}),
        (False, {"ALLOWED_SKIPS": f"not-{missing}"}),
        (True, {"ALLOWED_SKIPS": f"other,{missing}"}),
        (True, {"CI": ""}),
    ]:
        green, summary = run(script, **variables, **settings)
        assert green == expected and "skipped checks: 1\n" in summary and f"[needs {missing}]" in summary, (settings, summary)


@pytest.mark.parametrize(("script", "expected"), [pytest.param(script, expected, id=title) for title, script, expected in VERDICTS])
def test_verdict(script, expected):
    green, summary = run(steps(script), CI="")
    assert green == expected, summary


def test_a_step_that_lacks_a_program_is_red():
    skip_is_red_unless_allowed(steps("step trace needs no-such-program true"), "no-such-program")


@pytest.mark.parametrize(("test", "missing"), [("test_lacks_a_program", "no-such-program"), ("test_lacks_a_suite", "shared")])
def test_a_skipped_test_is_red(test, missing):
    printed = subprocess.check_output([sys.executable, "-m", "pytest", f"tests/gate/planted.py::{test}"], cwd=ROOT, text=True)
    skip_is_red_unless_allowed(steps(f"step tests echo {shlex.quote(printed)}"), missing)


def test_a_machine_without_namespaces_is_red(tmp_path):
    (tmp_path / "unshare").symlink_to("/bin/false")
    script = steps("step tests tests/run tests/gate/planted.py::test_lacks_a_suite")
    green, summary = run(script, CI="", PATH=f"{tmp_path}:{os.environ['PATH']}", QUORATE_BINARY=str(QUORATE))
    assert not green and "need Linux namespaces" in summary, summary


def test_an_undecided_history_is_red():
    lab = f"step simulator {BINARY} sim zk"
    assert run(steps(lab))[0]
    green, summary = run(steps(f"{lab} --checker-steps 1"), CI="")
    assert not green and "FAILED with 2" in summary and "1 undecided" in summary, summary
