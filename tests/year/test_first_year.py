"""Three voters and two workers go through a year of operations, by the manual. `-s` shows the transcript."""

import multiprocessing
import os
import re
import shlex
from pathlib import Path
from unittest import mock

import pytest

from tests.harness import expect_error, faults, step, verdict
from tests.manual.hosts import PackagedCluster
from tests.manual.pages import DOCS
from tests.upgrade.builds import LATEST

from . import acts, certificates
from .shop import NEEDS, Shop

ACTS = (acts.upgrade, acts.lose_first_host, acts.renumber_host, acts.renumber_site, acts.add_name, certificates.rotate_authority,
        certificates.pass_400_days, acts.drain_worker, acts.lose_majority)
# The next word after these is part of the verb.
GROUPS = {"authority", "clock", "config", "fs", "kv", "member", "mr", "node", "user", "zk"}


def check_the_manual_shows(lines):
    """A flag counts only on a page that shows its verb."""

    def mentioning(words, pages):
        return [page for page in pages if re.search(rf"(?<![\w-]){re.escape(words)}(?![\w-])", page)]

    manual = [page.read_text() for page in DOCS.rglob("*.md")]
    for words in (shlex.split(line.removeprefix("sudo ")) for line in lines):
        if words[0] == "quorate":
            verb = " ".join(words[:3 if words[1] in GROUPS else 2])
            pages = mentioning(verb, manual)
            assert pages, f"the manual does not show `{verb}`"
            for flag in (word.split("=")[0] for word in words if word.startswith("--")):
                assert mentioning(flag, pages), f"the manual does not show `{verb} {flag}`"


def live_through_the_year(evidence_dir):
    verdict.evidence_dir = evidence_dir
    with verdict.judged(), PackagedCluster(binary=LATEST.path) as cluster:
        expect_error("the cluster's time has jumped")
        cluster.workstation.install()
        cluster.create(*map(cluster.add_host, range(1, 6)))
        with Shop(cluster) as shop:
            shop.start()
            shop.check()
            for act in ACTS:
                with step(act.__name__):
                    act(cluster, shop)
                    shop.check()
        check_the_manual_shows(cluster.typed)


@pytest.mark.release
@pytest.mark.needs(LATEST, *NEEDS)
def test_no_operation_of_the_first_year_loses_a_write():
    """The clients must share the hosts' time of day, so the year runs in a process that starts with their clock."""
    year = multiprocessing.get_context("spawn").Process(target=live_through_the_year, args=[verdict.evidence_dir])
    with mock.patch.dict(os.environ, faults.preload_variables(Path("/run/clock"))):
        year.start()
    year.join()
    assert year.exitcode == 0, "the captured stderr has the cause"
