"""Which steps .ci/long runs, with which seeds, and what it records. Its two steps here are `good`, and `moody`, which runs the command in MOOD."""

import re
import sys
from typing import NamedTuple

import pytest

from tests.harness import ROOT, run

# Stand-ins for pytest's listing, and for tests/run.
LISTING = "print('tests/t.py::good\\ntests/t.py::moody')"
RUNNER = """#!/bin/bash
report=${!#}
case $1 in *moody) eval "$MOOD" || exit ;; esac
echo "<suite><testcase>${inside:-}</testcase></suite>" >"${report#*=}"
"""
BOTH, HOUR = ["good", "moody"], "--minutes 60"


class Outcome(NamedTuple):
    is_green: bool
    ran: list[str]
    table: list[str]


@pytest.fixture
def long(checkout):
    (checkout.root / "pytest.py").write_text(LISTING)
    (checkout.root / "tests").mkdir()
    (checkout.root / "tests/run").write_text(RUNNER)
    (checkout.root / "tests/run").chmod(0o755)
    checkout.commit()

    def call(arguments, mood="true"):
        variables = checkout.environment | {"MOOD": mood, "QUORATE_BINARY": "none"}
        done = run(sys.executable, ROOT / ".ci/long_steps.py", *arguments.split(), cwd=checkout.root, env=variables, code=None)
        assert "Traceback" not in done.stderr, done.stderr
        call.seeds, call.printed = dict(re.findall(r"(?m)^=== .*::(\w+) --long --seed=(\d+)", done.stdout)), done.stdout
        return Outcome(done.returncode == 0, list(call.seeds), re.findall(r"(?m)^(not run|[a-z]+) .*::\w+$", done.stdout))

    return call


def test_the_stalest_step_runs_first_with_a_fresh_seed(long):
    assert long("--status") == (False, [], ["not run", "not run"])
    assert long("good") == (True, ["good"], ["passed"])
    first = long.seeds["good"]
    assert long(HOUR).ran == ["moody", "good"] and long.seeds["good"] != first
    assert long("neither") == long("") == (False, [], [])


def test_results_outlast_a_commit_and_show_it(long, checkout):
    commit = run("git", "rev-parse", "HEAD", cwd=checkout.root).stdout[:10]
    long(HOUR)
    checkout.commit()
    assert long("--status") == (True, [], ["passed", "passed"])
    assert re.search(rf"passed +{commit} +\d+ min", long.printed)


@pytest.mark.parametrize("mood", ["false", "exit 0"], ids=["it fails", "it runs no test"])
def test_a_failure_comes_first_and_keeps_its_seed(long, mood):
    long(HOUR)
    assert long(HOUR, mood) == (False, BOTH, ["passed", "failed"])
    failed = long.seeds["moody"]
    assert long("moody", "inside='<skipped/>'") == (False, ["moody"], ["skipped"])
    assert long("--status").table == ["passed", "failed"]
    assert long(HOUR) == (True, ["moody", "good"], ["passed", "passed"]) and long.seeds["moody"] == failed


def test_a_step_that_outlasts_the_budget_is_ended_and_waits_for_a_larger_one(long):
    assert long("moody --minutes 0.01", "sleep 600") == (False, ["moody"], ["unfinished"])
    assert long("moody --minutes 0.01").ran == []
    assert long(f"moody {HOUR}").is_green


def test_a_release_is_resumed_until_all_have_passed_at_its_commit(long, checkout):
    assert long("--release", "inside='<skipped/>'") == (False, BOTH, ["passed", "skipped"])
    assert long("--release --scale 0.1") == (False, ["moody"], ["passed", "partial"])
    assert long("--release")[:2] == (True, ["moody"])
    assert long("--release")[:2] == (True, [])
    checkout.commit()
    assert not long("--release --status").is_green
    assert long("--release")[:2] == (True, BOTH)


def test_a_changed_tree_is_not_the_commit(long, checkout):
    checkout.shell("echo edit >>file")
    assert long("--release")[:2] == (False, BOTH)
    checkout.shell("git checkout -q file")
    assert long("--release", "touch new")[:2] == (False, BOTH)
    checkout.shell("rm new")
    assert long("--release")[:2] == (True, ["moody"])
