"""test_gate.py BINARY: checks that a check which did not run, or did not decide, turns the gate red."""

import json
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
import quick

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


def packaging_keeps_the_build():
    """Cargo rebuilds all that depends on C code when SOURCE_DATE_EPOCH changes."""
    script = "unset SOURCE_DATE_EPOCH; . packaging/files.sh; cargo() { env; exit 1; }; find_binaries"
    done = subprocess.run(["bash", "-ec", script], cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    variables = re.findall(r"(?m)^(\w+)=", done.stderr)
    assert "PATH" in variables and "SOURCE_DATE_EPOCH" not in variables, variables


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


class Checkout:
    """A repository with a resumable script. Its steps are `good`, and `moody`, which runs the command in MOOD."""

    SCRIPT = f"""set -uo pipefail; . {shlex.quote(str(ROOT))}/.ci/steps.sh "$1"; . {shlex.quote(str(ROOT))}/.ci/resume.sh "$0"
        step good true; step moody eval "$MOOD"; conclude"""

    def __init__(self, place):
        self.root = Path(place, "checkout")
        self.environment = {"PATH": os.environ["PATH"], "TMPDIR": place}
        self.root.mkdir()
        self.shell("git init -q -b main; git config user.name test; git config user.email test@localhost; echo /target >.gitignore")
        self.commit()

    def shell(self, script):
        subprocess.run(["sh", "-ec", script], cwd=self.root, env=self.environment, check=True)

    def commit(self):
        self.shell("echo line >>file; git add .; git commit -qm change")

    def long(self, mode="resume", pattern="", mood="true", **variables):
        """Returns whether the script is green, the steps that ran, and the results in its table."""
        environment = {**self.environment, "MOOD": mood, **variables}
        done = subprocess.run(["bash", "-c", self.SCRIPT, mode, pattern], cwd=self.root, env=environment, capture_output=True, text=True, timeout=60, check=False)
        table = re.findall(r"(?m)^(?:good|moody) +(passed|failed|skipped|partial|not run)", done.stdout)
        return done.returncode == 0, re.findall(r"(?m)^=== (\w+)$", done.stdout), table


def in_checkout(case):
    with tempfile.TemporaryDirectory() as place:
        case(Checkout(place))


BOTH, PASSED, NOT_RUN = ["good", "moody"], ["passed", "passed"], ["not run", "not run"]


def passed_steps_are_left_out(checkout):
    assert checkout.long("status") == (False, [], NOT_RUN)
    assert checkout.long(pattern="good") == (True, ["good"], ["passed", "not run"])
    assert checkout.long("status") == (False, [], ["passed", "not run"])
    assert checkout.long() == (True, ["moody"], PASSED)
    assert checkout.long() == checkout.long("status") == (True, [], PASSED)
    assert checkout.long(pattern="neither") == (False, [], PASSED)
    assert checkout.long("again") == (True, BOTH, PASSED)
    checkout.commit()
    assert checkout.long("status") == (False, [], NOT_RUN)
    assert checkout.long() == (True, BOTH, PASSED)


def failed_and_skipped_steps_run_again(checkout):
    assert checkout.long(mood="false") == (False, BOTH, ["passed", "failed"])
    for mood in ("skip tool", "echo 'SKIP  one case [needs tool]'"):
        assert checkout.long(mood=mood) == (True, ["moody"], ["passed", "skipped"])
    assert checkout.long("status") == (False, [], ["passed", "skipped"])
    assert checkout.long() == (True, ["moody"], PASSED)
    assert checkout.long("again", mood="false") == (False, BOTH, ["passed", "failed"])
    assert checkout.long() == (True, ["moody"], PASSED)


def a_changed_tree_is_not_the_commit(checkout):
    for change in ("echo edit >>file", "touch new"):
        checkout.shell(change)
        assert checkout.long() == (True, BOTH, NOT_RUN)
        checkout.shell("git checkout -q file; rm -f new")
    assert checkout.long(mood="touch new") == (True, BOTH, ["passed", "not run"])
    checkout.shell("rm new")
    assert checkout.long(mood="git commit -q --allow-empty -m later") == (True, ["moody"], ["passed", "not run"])
    assert checkout.long() == (True, BOTH, PASSED)
    checkout.shell("touch new")
    assert checkout.long()[1] == BOTH and not checkout.long("status")[0]


def a_reduced_run_is_not_a_full_one(checkout):
    partial = ["partial", "partial"]
    assert checkout.long(SEEDS="3") == (True, BOTH, partial)
    assert checkout.long(SEEDS="3") == (True, [], partial)
    assert checkout.long("status") == (False, [], partial)
    assert checkout.long() == checkout.long(KV_SEEDS="3") == (True, BOTH, PASSED)
    assert checkout.long(mood="false", SEED="7") == (False, BOTH, ["passed", "failed"])
    assert checkout.long(SEED="8") == (True, BOTH, ["passed", "failed"])
    assert checkout.long() == (True, ["moody"], PASSED)


def long_steps_can_be_told_apart():
    """A record names its step, and every variable that could have made the step smaller."""
    table = subprocess.run([ROOT / ".ci/long", "--status"], capture_output=True, text=True, timeout=60, check=False).stdout
    names = re.findall(r"(?m)^(.+?) +(?:passed|failed|skipped|partial|not run)(?: +\d+  .*| *)$", table.partition("\nof ")[0])
    assert f"\nof {len(set(names))} steps" in table, table
    known = re.search(r"resume_variables='(.*)'", (ROOT / ".ci/resume.sh").read_text())[1]
    variables = set(re.findall(r"\$\{([A-Z][A-Z0-9_]+):-", (ROOT / ".ci/long").read_text() + (ROOT / ".ci/e2e").read_text()))
    assert {name for name in variables if not re.search(known, name)} == {"CARGO_TARGET_DIR", "E2E_JOBS"}


def quick_finds_changes(checkout):
    def changed(*base):
        return subprocess.check_output([sys.executable, ROOT / ".ci/quick.py", "changed", *base], cwd=checkout.root, env=checkout.environment, text=True).split()

    assert changed() == []
    checkout.shell("git checkout -qb topic; git mv file moved; git commit -qm move; git checkout -q main; touch later; git add later; git commit -qm later")
    checkout.shell("git checkout -q topic; touch new; echo /other >>.gitignore; mkdir target; touch target/ignored")
    assert changed() == [".gitignore", "file", "moved", "new"]
    assert changed("HEAD") == [".gitignore", "new"]
    checkout.shell("git update-ref refs/remotes/origin/main HEAD")
    assert changed() == [".gitignore", "new"]


def quick_selects_tests():
    os.chdir(ROOT)
    packages, tidy = quick.workspace(), quick.Target("quorate", "test", "tidy")

    def selected(*files):
        targets = quick.select(packages, list(files))
        assert tidy in targets
        return {target.package.removeprefix("quorate-") for target in targets if target != tidy}

    assert selected() == selected("interop/redis/faults.py") == set()
    assert selected("crates/redis/core/src/lib.rs") == {"keyspace", "redis", "redis-service"}
    assert selected("crates/replication/raft/src/lib.rs", "crates/runtime/http1/src/lib.rs") == {"raft", "http1"}
    assert quick.select(packages, ["README.md"]) == [quick.Target("quorate", "bin", "quorate"), tidy]
    assert len(selected("Cargo.lock")) == sum(1 for package in packages if package.targets)


def quick_reports_tests(checkout):
    """Cargo is a stand-in here. It claims to have built `tidy`, and another test that fails if it runs."""

    def artifact(name, program):
        target = {"kind": ["test"], "name": name}
        return json.dumps({"manifest_path": str(ROOT / "crates/quorate/Cargo.toml"), "target": target, "profile": {"test": True}, "executable": program})

    def attempt(tidy, narrow_features, build_status=0):
        cargo, listing = checkout.root / "cargo", checkout.root / "changed"
        listing.touch()
        cargo.write_text(f"""#!/bin/sh
            case "$*" in
            tree*--workspace) echo 'dependency a,b' ;;
            tree*) echo 'dependency {narrow_features}' ;;
            test*) echo "$*" >&2; echo '{artifact("tidy", tidy)}'; echo '{artifact("suite", "false")}'; exit {build_status} ;;
            *) exec '{shutil.which("cargo")}' "$@" ;;
            esac""")
        cargo.chmod(0o755)
        environment = {**os.environ, "PATH": f"{checkout.root}:{os.environ['PATH']}"}
        done = subprocess.run([sys.executable, ".ci/quick.py", "test", listing], cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
        return done.returncode == 0, "--workspace" in done.stderr

    assert attempt("true", "a,b") == (True, False)
    assert attempt("true", "a") == (True, True)
    assert attempt("false", "a,b") == attempt("true", "a,b", build_status=101) == (False, False)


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
record.case("packaging does not invalidate a build", packaging_keeps_the_build)
record.case("long: passed steps are left out", in_checkout, passed_steps_are_left_out)
record.case("long: failed and skipped steps run again", in_checkout, failed_and_skipped_steps_run_again)
record.case("long: a changed tree is not the commit", in_checkout, a_changed_tree_is_not_the_commit)
record.case("long: a reduced run is not a full one", in_checkout, a_reduced_run_is_not_a_full_one)
record.case("long: steps and settings can be told apart", long_steps_can_be_told_apart)
record.case("quick: finds the changed files", in_checkout, quick_finds_changes)
record.case("quick: selects the tests", quick_selects_tests)
record.case("quick: keeps the features, and reports failures", in_checkout, quick_reports_tests)
sys.exit(record.close())
