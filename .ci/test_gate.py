"""test_gate.py BINARY: checks that a check which did not run, or did not decide, turns the gate red."""

import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path

import build_cache

ROOT = Path(__file__).resolve().parent.parent
sys.path.append(str(ROOT / "interop/harness"))

from cluster import Record

BINARY = shlex.quote(str(Path(sys.argv[1]).resolve()))
PYTHON = shlex.quote(sys.executable)


def steps(script):
    return f'set -uo pipefail; . .ci/steps.sh ""\n{script}\nsummarize'


def run(script, **variables):
    """Returns whether the script is green, and the summary at the end of its output."""
    environment = {**os.environ, "CI": "true", "ALLOWED_SKIPS": "", **variables}
    with tempfile.TemporaryDirectory() as logs:
        done = subprocess.run(["bash", "-c", script], cwd=ROOT, env={**environment, "TMPDIR": logs}, capture_output=True, text=True, timeout=300, check=False)
    summary = re.search(r"(?ms)^step +seconds.*", done.stdout)
    assert summary, done
    return done.returncode == 0, summary[0]


@contextmanager
def path_without(program):
    with tempfile.TemporaryDirectory() as folder:
        for directory in reversed(["/usr/local/bin", "/usr/bin", "/usr/sbin", "/bin", "/sbin"]):
            for name in set(os.listdir(directory)) - {program}:
                Path(folder, name).unlink(missing_ok=True)
                Path(folder, name).symlink_to(Path(directory, name))
        assert not shutil.which(program, path=folder)
        yield folder


def skip_is_red_unless_allowed(script, missing, **variables):
    for expected, settings in [
        (False, {}),
        (False, {"ALLOWED_SKIPS": f"not-{missing}"}),
        (True, {"ALLOWED_SKIPS": f"other,{missing}"}),
        (True, {"CI": ""}),
    ]:
        green, summary = run(script, **variables, **settings)
        assert green == expected and "skipped checks: 1\n" in summary and f"[needs {missing}]" in summary, (settings, summary)


def missing_tool():
    case = "from cluster import *; r = Record(); r.case('runs', int); r.case('traces', require, 'strace'); sys.exit(r.close())"
    with path_without("strace") as path:
        skip_is_red_unless_allowed(steps(f'step script counted {PYTHON} -c "{case}"'), "strace", PATH=path, PYTHONPATH="interop/harness")
        skip_is_red_unless_allowed(steps("step trace needs strace true"), "strace", PATH=path)


def missing_namespaces():
    with path_without("unshare") as path:
        skip_is_red_unless_allowed(f".ci/e2e {BINARY} '^clocks$'", "namespaces", PATH=path)


def missing_suite():
    skip_is_red_unless_allowed(steps("step suite needs ../shared/no-such-suite true"), "shared")


def undecided_history():
    lab = f"step simulator {BINARY} sim zk"
    assert run(steps(lab))[0]
    green, summary = run(steps(f"{lab} --checker-steps 1"), CI="")
    assert not green and "FAILED with 2" in summary and "1 undecided" in summary, summary


def verdict_of(script, expected):
    green, summary = run(steps(script), CI="")
    assert green == expected, summary


def cache_follows_content():
    """Checkouts share a build directory. Each file must look changed exactly if a build could have seen other content."""
    with tempfile.TemporaryDirectory() as place:

        def build(name, files, command="true"):
            root = Path(place, name)
            subprocess.run(["git", "init", "-q", root], check=True)
            for file, text in files.items():
                (root / file).write_text(text)
            assert build_cache.run(root, Path(place, "cache"), ["sh", "-c", f"cd {root}; {command}"]) == 0
            return {file: (root / file).stat().st_mtime_ns for file in files}

        files = {"same.rs": "a", "changed.rs": "a", "path.rs": 'env!("CARGO_MANIFEST_DIR")', "edited.rs": "a"}
        first = build("first", files, "echo b >edited.rs")
        second = build("second", {**files, "changed.rs": "b"})
        third = build("third", files)
        assert [file for file in files if second[file] > first[file]] == ["changed.rs", "path.rs", "edited.rs"]
        assert [file for file in files if third[file] > second[file]] == ["changed.rs", "path.rs"]


VERDICTS = [
    ("a script that passes is green", "step s counted echo '3 passed, 0 failed'", True),
    ("a script without cases is red", "step s counted echo '0 passed, 0 failed'", False),
    ("a script that ends early is red", "step s counted true", False),
    ("a failed case is red, whatever the exit code", "step s counted echo '3 passed, 1 failed'", False),
    ("a crash after the last case is red", "step s counted sh -c 'echo 3 passed, 0 failed; exit 3'", False),
    ("a skip without a name is red", "step s sh -c 'exit 77'", False),
    ("a skip does not excuse a failure", "step s sh -c 'echo \"SKIP  case [needs tool]\"; exit 1'", False),
    ("a failure in the background is red", "quiet_step s false & step t true", False),
    ("a step that loses its runner is red", "(runner=$BASHPID; step s kill -9 $runner); step t true", False),
]

record = Record()
record.case("a missing tool is red", missing_tool)
record.case("missing namespaces are red", missing_namespaces)
record.case("a missing suite is red", missing_suite)
record.case("an undecidable history is red", undecided_history)
for title, script, expected in VERDICTS:
    record.case(title, verdict_of, script, expected)
record.case("the build cache follows the content of files", cache_follows_content)
sys.exit(record.close())
