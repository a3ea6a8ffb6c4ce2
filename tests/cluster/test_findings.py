"""`quorate status`, the metrics and the dashboard name each finding while its cause lasts, and drop it afterwards.

`group_parked`, `replicas_differ` and `recent_failure` need a planted fault, and are checked where it is planted.
"""

import json
import re
import time

import pytest

from tests.access.authority import OPENSSL
from tests.harness import Cluster, background, eventually, step, tools
from tests.harness.browser import Browser

from . import causes

pytestmark = [pytest.mark.long, pytest.mark.needs(tools.CHROMIUM, OPENSSL)]
NAMED_WITHIN_S = 60


@pytest.fixture(scope="module")
def shared():
    """Each cause is undone, and leaves a healthy cluster."""
    with Cluster(clocks=True, disks=True, prepare=causes.prepare) as cluster:
        causes.upload(cluster[1], "/file")
        cluster.admin.redis().set("key", "value")
        cluster.wait_until_healthy()
        yield cluster


@pytest.fixture(scope="module")
def browser():
    with Browser() as browser:
        yield browser


@pytest.fixture
def page(browser):
    with browser.page() as page:
        yield page


def open_dashboard(page, node):
    """Unlike a session, a token outlasts the node's restart."""
    page.tab.set_extra_http_headers({"Authorization": f"Bearer {node.cluster.admin.token}"})
    page.go(node.cluster.admin.url("admin", node))
    page.wait("the page", "document.querySelector('#nodes .pill')")


def wait_for_findings(page, node, names, are_named=True):
    def check():
        expected = names if are_named else set()
        assert names.intersection(page.run("[...document.querySelectorAll('[data-finding]')].map((it) => it.dataset.finding)")) == expected
        assert names.intersection(re.findall(r'quorate_findings\{finding="(\w+)".*\} [1-9]', node.get("/metrics"))) == expected
        status = node.cluster.admin.run(f"quorate status --workers --via {node.address('admin')}").stdout
        assert status and names.intersection(re.findall(r"\[(\w+)\]\n", status)) == expected

    with step(f"{sorted(names)} {'appear' if are_named else 'go'}"):
        eventually(check, seconds=NAMED_WITHIN_S if are_named else 2 * NAMED_WITHIN_S)


def test_one_voter_is_advice_and_a_missing_voter_is_a_warning(page):
    with Cluster(voters=1) as cluster:
        open_dashboard(page, node := cluster[1])
        wait_for_findings(page, node, {"few_voters"})
        cluster.quorate("status --strict")
        cluster.quorate("config set voters 3")
        wait_for_findings(page, node, {"few_voters"}, are_named=False)
        cluster.join()
        wait_for_findings(page, node, {"voters_missing"})
        cluster.admin.fails("quorate status --strict", "voters_missing", code=1)
        cluster.join()
        wait_for_findings(page, node, {"voters_missing"}, are_named=False)
        cluster.wait_until_healthy()


@pytest.mark.parametrize(("cause", "names", "at"), causes.CAUSES, ids=[cause.__name__ for cause, *_ in causes.CAUSES])
def test_a_finding_lasts_as_long_as_its_cause(shared, page, cause, names, at):
    open_dashboard(page, shared[at])
    next(fault := cause(shared))
    try:
        wait_for_findings(page, shared[at], names)
    finally:
        next(fault, None)
    wait_for_findings(page, shared[at], names, are_named=False)
    shared.wait_until_healthy()


def test_full_load_raises_no_error(scaled):
    def bench(service):
        printed = cluster.quorate(f"bench {service} --duration {scaled(600)} --warmup 0 --clients 32 --keys {scaled(10_000)} --json", timeout=None)
        return json.loads(printed.splitlines()[-1])["operations_per_second"]

    with Cluster() as cluster:
        cluster.quorate("fs mkdir /bench")
        loads, errors = [background(bench, service) for service in ("zk", "kv", "redis", "s3 --bucket bench")], set()
        while not all(load.done() for load in loads):
            errors |= {it["cause"] for it in json.loads(cluster[1].get("/findings"))["findings"] if it["severity"] == "error"}
            time.sleep(1)
        assert all(load.result() >= 1 for load in loads) and not errors
