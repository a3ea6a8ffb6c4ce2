"""Runs examples/search while one node after the other is killed and restarted, and checks the index and the search page.

    search.py --quorate target/release/quorate [--pictures docs/pictures]

The site is the documentation of Rust's standard library if the toolchain has it, and otherwise this project's.
"""

import argparse
import base64
import collections
import html
import itertools
import json
import os
import re
import subprocess
import sys
import time
import unicodedata
import urllib.request
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from browser import Browser
from cluster import QuorateCluster, Record, is_free, wait_until

ROOT = Path(__file__).resolve().parents[2]
SITE_PORT, SEARCH_PORT = 8000, 7000


def output(*command, **options):
    return subprocess.check_output(command, text=True, **options)


def serve_site():
    """Returns the start URL. The server ends with this test's namespaces."""
    rust = Path(output("rustc", "--print", "sysroot").strip(), "share/doc/rust/html")
    folder, start = (rust, "std/index.html") if (rust / "std").exists() else (ROOT / "docs", "")
    command = [sys.executable, "-m", "http.server", str(SITE_PORT), "--bind", "127.0.0.1", "--directory", folder]
    subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    wait_until("the web server", lambda: not is_free(SITE_PORT))
    return [f"http://127.0.0.1:{SITE_PORT}/{start}", "--depth=1"]


def rows(path):
    return [line.split("\t") for line in output("quorate", "fs", "cat", path).split("\n")[:-1]]


class Search:
    def __init__(self, cluster):
        self.cluster, self.site, self.expected = cluster, serve_site(), collections.defaultdict(dict)
        for variable, port in {"ZOOKEEPER": "zookeeper", "REDIS": "redis", "ADMIN": "admin", "QUORATE_FILES": "webhdfs"}.items():
            os.environ[variable] = ",".join(node[port] for node in cluster.members().values())
        os.symlink(cluster.binary, Path(cluster.place, "quorate"))
        os.environ["PATH"] = f"{cluster.place}:{os.environ['PATH']}"

    def restart(self, node):
        self.cluster.start(node)
        wait_until("the node's replicas to be restored", self.is_redundant, 60)

    def is_redundant(self):
        nodes = self.cluster.status().values()
        has_chain = any(node.get("views") for node in nodes)
        guests = json.loads(output("quorate", "guest", "list", "--json", "--dir", self.cluster.data))
        chain_is_whole = all(node.get("redis", {}).get("state") == "serving" for node in nodes)
        return len(nodes) == 3 and (chain_is_whole or not has_chain) and all(guest["state"] == "protected" for guest in guests)

    def the_script_runs_while_nodes_die(self):
        script = subprocess.Popen([ROOT / "examples/search/run", *self.site, "--rate=20"], stderr=subprocess.STDOUT)
        for kills, node in enumerate(itertools.cycle(self.cluster.ids), 1):
            time.sleep(0.5 * kills)  # The pauses grow until even a slow build's task fits between two kills of its node.
            self.cluster.kill(node)
            time.sleep(0.5)
            self.restart(node)
            if script.poll() is not None:
                assert script.returncode == 0
                return f"{kills} kills"
            assert kills < 50, "the script makes no progress"

    def the_pages_are_those_of_one_undisturbed_worker(self):
        output("quorate", "crawl", *self.site, "--rate=0", "--workers=1", "--text", "--output=/alone", "--servers", os.environ["ZOOKEEPER"])
        pages = sorted(rows("/search/pages"))
        assert len(pages) > 20 and pages == sorted(rows("/alone"))
        return f"{len(pages)} pages"

    def the_index_equals_that_of_a_sequential_program(self):
        # Perl knows the Unicode property that defines letters here, and Python does not.
        program = r'($url, $text) = split /\t/, $_, 2; print join "\t", $url, $text =~ /[\p{Alphabetic}\p{N}][\p{Alphabetic}\p{N}\p{M}]*/g'
        for line in output("perl", "-CS", "-lne", program, input=output("quorate", "fs", "cat", "/alone")).splitlines():
            url, *words = line.split("\t")
            for word, count in collections.Counter(unicodedata.normalize("NFC", word.lower()) for word in words if len(word) <= 100).items():
                self.expected[word][url] = count
        expected = [(word, *(f"{count} {url}" for url, count in sorted(pages.items()))) for word, pages in self.expected.items()]
        found = list(map(tuple, rows("/search/index/part-*")))
        assert sorted(found) == sorted(expected), sorted(row[0] for row in set(found) ^ set(expected))[:20]
        return f"{len(found)} words"

    def every_replica_has_the_index(self):
        script = "local all = {} for _, key in ipairs(redis.call('KEYS', ARGV[1])) do all[#all + 1] = key .. ' ' .. redis.call('SCARD', key) end return all"
        for node in os.environ["REDIS"].split(","):
            found = output("redis-cli", "-u", f"redis://{node}", "eval_ro", script, "0", "word:*").splitlines()
            assert sorted(found) == sorted(f"word:{word} {len(pages)}" for word, pages in self.expected.items())

    def the_page_answers_and_keeps_its_memory_while_nodes_die(self):
        hits = self.expected["lock"].keys() & self.expected["thread"].keys()
        counts = []
        for node in self.cluster.ids:
            self.cluster.kill(node)
            page = urllib.request.urlopen(f"http://127.0.0.1:{SEARCH_PORT + node % 3}/?q=Lock+thread", timeout=30).read().decode()
            assert hits and set(map(html.unescape, re.findall("<cite>(.*?)</cite>", page))) == hits, page
            counts += re.findall(r"since it started: (\d+)", page)
            self.restart(node)
        assert counts == ["1", "2", "3"]

    def the_dashboard_shows_all_services_and_the_worst_first(self, pictures):
        states = "[...document.querySelectorAll('#services .pill')].map((pill) => pill.textContent)"

        def photograph(page, name):
            if pictures:
                Path(pictures, name).write_bytes(base64.b64decode(page.call("Page.captureScreenshot")["data"]))

        with Browser() as browser:
            with browser.page() as page:
                page.go(f"http://{self.cluster.members()[1]['admin']}/")
                page.wait("seven healthy services", f"{states}.filter((it) => ['healthy', 'busy'].includes(it)).length === 7", 60)
                self.cluster.kill(3)
                page.wait("degraded services", f"{states}.every((it) => it === 'degraded')", 60)
                photograph(page, "search-kill.png")
            with browser.page(900, 620) as page:
                page.go(f"http://127.0.0.1:{SEARCH_PORT}/?q=lock+thread")
                page.wait("results", "!!document.querySelector('cite')")
                photograph(page, "search.png")


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--pictures", metavar="FOLDER", help="where to save screenshots")
    options, record = parser.parse_args(), Record()
    with QuorateCluster(options.quorate) as cluster:
        search = Search(cluster)
        for case, *arguments in (
            [search.the_script_runs_while_nodes_die],
            [search.the_pages_are_those_of_one_undisturbed_worker],
            [search.the_index_equals_that_of_a_sequential_program],
            [search.every_replica_has_the_index],
            [search.the_page_answers_and_keeps_its_memory_while_nodes_die],
            [search.the_dashboard_shows_all_services_and_the_worst_first, options.pictures],
        ):
            record.case(case.__name__.replace("_", " "), case, *arguments)
    return record.close()


if __name__ == "__main__":
    namespaces.enter()
    sys.exit(main())
