"""examples/search runs while one node after the other fails, and its index and its page are right.

The script and its guest know neither TLS nor logins, so they need the cluster of `up`.
"""

import collections
import html
import itertools
import random
import re
import time
import unicodedata

import pytest

from tests.harness import LocalCluster, background, faults, run, step, tools, wait_until
from tests.harness.browser import Browser
from tests.harness.http import Http

from .search import PORT, SCRIPT, SERVICE_STATES, operator, rust_documentation
from .sites import links, serve

RUST_DOCS = tools.Script('[ -d "$(rustc --print sysroot)/share/doc/rust/html/std" ] || rustup component add rust-docs')
WORDS = ["Lock", "thread", "café", "cafe\u0301", "Straße", "ΟΔΟΣ", "日本語", "नमस्ते", "snake_case", "x" * 101, *map(str, range(40))]


def small_site():
    pages = {f"/{n}": f"<title>Page {n}</title><p>{' '.join(random.Random(n).choices(WORDS, k=60))}" for n in range(30)}
    return serve({"/": links(*pages), **pages}).url


def wait_until_redundant(cluster):
    def is_redundant():
        nodes = [node.status() for node in cluster]
        is_whole = all(it.get("redis", {}).get("state") == "serving" for it in nodes) or not any(it.get("views") for it in nodes)
        return is_whole and all(guest["state"] == "protected" for guest in cluster.admin.json("guest list"))

    wait_until("all replicas of the chain and the guest", is_redundant)


def fail_nodes_until_done(cluster, script):
    for number, (fault, node) in enumerate(zip(itertools.cycle((faults.frozen, faults.killed)), itertools.cycle(cluster))):
        # The pauses grow until even a slow build's task fits between two failures of its node.
        end = time.monotonic() + 0.5 * 1.5**number
        wait_until("the next fault", lambda end=end: script.done() or time.monotonic() > end, 600)
        if script.done():
            return script.result()
        with fault(node):
            time.sleep(1)
        wait_until_redundant(cluster)


def rows(user, path):
    return sorted(line.split("\t") for line in user.quorate(f"fs cat '{path}'").split("\n")[:-1])


def sequential_index(pages):
    # Perl knows the Unicode property that defines letters here, and Python does not.
    program = r'($url, $text) = split /\t/, $_, 2; print join "\t", $url, $text =~ /[\p{Alphabetic}\p{N}][\p{Alphabetic}\p{N}\p{M}]*/g'
    index = collections.defaultdict(collections.Counter)
    for line in run("perl", "-CS", "-lne", program, input=pages).stdout.splitlines():
        url, *words = line.split("\t")
        for word in filter(lambda it: len(it) <= 100, words):
            index[unicodedata.normalize("NFC", word.lower())][url] += 1
    return index


@pytest.mark.needs(tools.GUESTS, tools.CHROMIUM, tools.REDIS, tools.Program("perl", "perl"))
@pytest.mark.parametrize("site", [small_site, pytest.param(rust_documentation, marks=[pytest.mark.release, pytest.mark.needs(RUST_DOCS)])])
@pytest.mark.slow
def test_the_search_engine_is_built_and_answers_while_nodes_fail(site):
    start = f"{site()} --depth=1"
    with LocalCluster(config={"jobs.task_nice": 0}) as cluster:
        user = operator(cluster)
        with step("the script"):
            fail_nodes_until_done(cluster, background(user.shell, f"{SCRIPT} {start} --rate=20"))
        with step("the pages are those of one undisturbed worker"):
            user.quorate(f"crawl {start} --rate=0 --workers=1 --page-bytes=2M --text --output=/alone")
            pages = rows(user, "/search/pages")
            assert len(pages) > 20 and pages == rows(user, "/alone")
        with step("the index equals that of a sequential program"):
            index = sequential_index(user.quorate("fs cat /alone"))
            expected = sorted([word, *(f"{count} {url}" for url, count in sorted(counts.items()))] for word, counts in index.items())
            assert rows(user, "/search/index/part-*") == expected
        with step("every replica has the index"):
            sizes = "local all = {} for _, key in ipairs(redis.call('KEYS', 'word:*')) do all[#all + 1] = {key, redis.call('SCARD', key)} end return all"
            for node in cluster:
                assert dict(user.redis(node).eval_ro(sizes, 0)) == {f"word:{word}".encode(): len(counts) for word, counts in index.items()}
        with step("the page answers and keeps its memory"):
            hits = index["lock"].keys() & index["thread"].keys()
            for node in cluster:
                wait_until_redundant(cluster)
                with faults.killed(node), Http(f"127.0.0.1:{PORT + node.id % 3}") as connection:
                    text = connection.request("GET", "/?q=Lock+thread").ok().text
                assert hits and set(map(html.unescape, re.findall("<cite>(.*?)</cite>", text))) == hits
                assert re.findall(r"since it started: (\d+)", text) == [str(node.id)]
            wait_until_redundant(cluster)
        with step("the dashboard shows all services"), Browser() as browser, browser.page() as page:
            page.go(user.url("admin"))
            page.wait("seven healthy services", f"{SERVICE_STATES}.filter((it) => ['healthy', 'busy'].includes(it)).length === 7")
            cluster[3].kill()
            page.wait("degraded services", f"{SERVICE_STATES}.every((it) => it === 'degraded')")
            page.go(f"http://127.0.0.1:{PORT}/?q=lock+thread")
            page.wait("results", "document.querySelector('cite')")
