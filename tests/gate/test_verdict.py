"""Each failure in planted.py turns its test red, for the right reason."""

import os
import sys
from xml.etree import ElementTree

import pytest

from tests.harness import ROOT, digests, eventually, faults, run, verdict

REASONS = {
    "exception_in_a_bare_thread": "Exception in thread",
    "exception_that_nobody_asks_for": "a thread has failed",
    "dead_readers": "a thread has failed",
    "client_without_progress": "no progress in etcd",
    "lost_write": "has lost or changed 1 of",
    "stale_read": "not linearizable",
    "panic": "n1 has panicked",
    "unplanned_exit": "n1 has ended without a plan",
    "digest_mismatch": "states differ",
    "undeclared_error_line": "n1 has logged an undeclared error",
    "error_line_in_a_shared_cluster": "n1 has logged an undeclared error",
    "dropped_connection_as_a_refusal": "http.Unknown",
}


@pytest.fixture(scope="module")
def complaints(tmp_path_factory):
    folder = tmp_path_factory.mktemp("planted")
    flags = (f"--junit-xml={folder}/report.xml", f"--basetemp={folder}/tests", "-o", f"cache_dir={folder}/cache")
    run(sys.executable, "-m", "pytest", "tests/gate/planted.py", *flags, cwd=ROOT, env=os.environ | {"QUORATE_TEST_LOGS": str(folder)}, code=1)
    found = {}
    for case in ElementTree.parse(folder / "report.xml").iter("testcase"):
        found.setdefault(case.get("name").removeprefix("test_"), []).extend(it.text for it in case)
    return found


@pytest.mark.parametrize("planted", REASONS)
def test_it_is_red(complaints, planted):
    assert REASONS[planted].lower() in "\n".join(complaints[planted]).lower(), "\n".join(complaints[planted])


def test_a_declared_error_line_is_green(complaints):
    assert complaints["declared_error_line"] == []


def test_a_replica_that_does_not_rejoin_is_named(cluster):
    """In planted.py, this would take all of the harness's patience."""

    def is_named():
        with pytest.raises(AssertionError, match=r"\[n3\] cannot compare"):
            digests.check_that_all_take_part(list(cluster))

    with faults.partitioned(cluster[3]):
        eventually(is_named, pytest.fail.Exception, AssertionError)


def test_the_verdict_knows_the_words_of_the_nodes_panic_hook():
    hook = (ROOT / "crates/platform/runtime/src/threads/supervision/panics.rs").read_text()
    assert {"this is a bug", "the backtrace of the panic"} <= set(verdict.PANIC.findall(hook))
