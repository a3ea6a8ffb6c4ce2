"""`quorate crawl` against web servers on loopback, while workers and nodes fail."""

import collections
import email.utils
import gzip
import hashlib
import itertools
import json
import re
import signal
import ssl
import threading
import time

import pytest
from kazoo.exceptions import NoAuthError

from tests.harness import PATIENCE_S, TLS, Cluster, faults, wait_until

from .sites import links, moved, serve, tree

GRANTS = ("zookeeper:/crawls", "files:/pages")
numbers = itertools.count(1)


@pytest.fixture(scope="module")
def ann():
    with Cluster(1, hosts=False) as cluster:
        yield cluster.add_user("ann", *GRANTS)


class Crawl:
    def __init__(self, user, site, *options, rate=0):
        self.user, self.site, self.output = user, site, f"/pages/{next(numbers)}"
        self.command = ["quorate", "crawl", site.url, "-vo", self.output, f"--rate={rate}", *options]

    def start(self, *more, **variables):
        return self.user.but(variables=variables).spawn(" ".join([*self.command, *more]))

    def stored(self):
        return sorted(json.loads(line)["url"].removeprefix(self.site.url) for line in self.user.webhdfs().get(self.output).splitlines())

    def result(self, processes=1):
        self.said = "".join(finish(process) for process in [self.start() for _ in range(processes)])
        return self.stored()


def finish(process, code=0):
    said = process.communicate(timeout=2 * PATIENCE_S)[0]
    assert process.returncode == code and "panicked" not in said, said
    return said


def server_tls(certificate, key):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    return tls


def test_a_crawl_follows_links_and_redirects_and_obeys_robots_txt(ann):
    """CRAWL-3"""
    answers = iter([(503, {"Retry-After": 0}, ""), "at last"])
    site = serve({
        "/robots.txt": "\ufeffUser-agent: *\r\nDisallow: /private\r\n",
        "/": links("docs", "docs/#top", "private", "sneaky", "ping", "large", "image", "missing", "busy", "hidden", "mailto:a@b.test"),
        "/docs": moved("docs/"), "/docs/": links("a", "../"), "/docs/a": "", "/sneaky": moved("/private/2"),
        "/ping": moved("pong"), "/pong": moved("ping"), "/large": "x" * 2000, "/image": (200, {"Content-Type": "image/png"}, ""),
        "/busy": lambda _: next(answers), "/hidden": "<meta name=robots content=noindex>" + links("behind"), "/behind": "",
    })
    crawl = Crawl(ann, site, "--page-bytes=1000")
    assert crawl.result() == ["/", "/behind", "/busy", "/docs/", "/docs/a"], crawl.said
    assert site.requests == collections.Counter([*site.pages, "/missing", "/busy"]), site.requests
    for reason in ("/missing: 404", "/large: larger than", "/private/2: disallowed by robots.txt", "/pong: redirect loop", "--page-bytes 1000: 1"):
        assert reason in crawl.said, crawl.said
    assert "stored 0 pages" in finish(crawl.start())
    assert "was started as" in finish(crawl.start("--depth=1"), 1)
    crawl.command.remove("--page-bytes=1000")
    assert "/large" in crawl.result()


def test_an_unreadable_robots_file_allows_nothing(ann):
    site = serve({"/robots.txt": (503, {"Retry-After": 0}, ""), "/": ""})
    crawl = Crawl(ann, site, "--retry-for=0")
    assert "cannot read robots.txt: 503" in finish(crawl.start(), 1)
    assert "/" not in site.requests
    del site.pages["/robots.txt"]
    assert crawl.result() == ["/"]


def test_no_page_is_lost_in_an_outage(ann):
    site = serve(tree(60))
    crawl = Crawl(ann, site, "--retry-for=100", rate=100)
    process = crawl.start()
    wait_until("progress", lambda: len(site.requests) > 10)
    site.close()
    assert any("will retry" in line and "refused" in line for line in process.stdout)
    serve(site.pages, port=site.port)
    finish(process)
    assert crawl.stored() == sorted(site.pages)


def test_the_next_run_fetches_what_was_unavailable(ann):
    site = serve({"/": links("a", "cut", "gone"), "/a": (503, {}, ""), "/cut": (200, {"Content-Length": 9}, "x"), "/b": ""})
    crawl = Crawl(ann, site, "--retry-for=0")
    assert "incomplete: 2 of the URLs" in finish(crawl.start(), 1)
    site.pages |= {"/a": links("b"), "/cut": ""}
    assert crawl.result() == ["/", "/a", "/b", "/cut"]
    assert site.requests == collections.Counter([*site.pages, "/robots.txt", "/robots.txt", "/gone", "/a", "/cut"]), site.requests


def test_higher_limits_continue_a_crawl(ann):
    site = serve(tree(64))
    crawl = Crawl(ann, site)
    for depth, pages, stored, named in ((2, 3, 3, "--pages 3"), (2, 10, 4, "--depth 2"), (9, 10, 10, "--pages 10"), (9, 64, 64, "")):
        said = finish(crawl.start(f"--depth={depth}", f"--pages={pages}"))
        assert len(crawl.stored()) == stored and (f"the limit {named} ended" in said if named else "limit" not in said), said
    assert crawl.stored() == sorted(site.pages) and all(site.requests[page] == 1 for page in site.pages), site.requests
    # These links are too many to keep, so their page is fetched again.
    site = serve({"/": links(*(f"{n}{'x' * 2000}" for n in range(140))), "*": ""})
    crawl = Crawl(ann, site)
    for pages in (2, 5):
        finish(crawl.start(f"--pages={pages}"))
        assert len(crawl.stored()) == pages
    assert site.requests["/"] == 2


def test_a_crawl_that_a_default_limit_has_cut_fails_until_the_limit_is_named(ann):
    crawl = Crawl(ann, serve({"/": links("1")} | {f"/{n}": links(str(n + 1)) for n in range(1, 22)} | {"/22": ""}))
    assert "a default limit has left pages out" in finish(crawl.start(), 1)
    assert "the limit --depth 20 ended" in finish(crawl.start("--depth=20"))
    finish(crawl.start("--depth=22"))
    assert len(crawl.stored()) == 23


def test_retry_after_pauses_the_whole_server(ann):
    def page(_):
        times.append(time.time())
        return (429, {"Retry-After": email.utils.formatdate(times[0] + 3, usegmt=True)}, "") if len(times) == 1 else ""

    times = []
    site = serve({"/": links(1, 2, 3), "/robots.txt": "", "*": page})
    assert len(Crawl(ann, site, "--workers=1").result()) == 4
    assert times[1] >= int(times[0] + 3), times
    site = serve({"/": links(1, 2, 3), "/robots.txt": "", "*": (503, {"Retry-After": 3600}, "")})
    said = finish(Crawl(ann, site, "--workers=1").start(), 1)
    assert "asks for a pause of 3600 s" in said and site.requests.total() == 3, said


def test_sitemaps_codings_and_headers_are_understood(ann):
    site = serve({"/": (200, {"Content-Encoding": "gzip"}, gzip.compress(links("draft", "private").encode())), "/lonely": "", "/listed": ""})
    rules = f"Sitemap: {site.url}/index.xml\nUser-agent: *\nDisallow: /private"
    site.pages |= {
        "/robots.txt": (200, {"Content-Encoding": "gzip"}, gzip.compress(rules.encode())),
        "/draft": (200, {"X-Robots-Tag": "noindex"}, ""),
        "/index.xml": "<sitemapindex>" + "".join(f"<sitemap><loc>{site.url}/{it}</loc></sitemap>" for it in ("a.xml.gz", "b.txt")) + "</sitemapindex>",
        "/a.xml.gz": (200, {"Content-Type": "application/gzip"}, gzip.compress(f"<urlset><url><loc>{site.url}/lonely</loc></url></urlset>".encode())),
        "/b.txt": (200, {"Content-Type": "text/plain"}, f"{site.url}/listed\n{site.url}/private\n"),
    }
    assert Crawl(ann, site).result() == ["/", "/listed", "/lonely"]
    assert site.requests == collections.Counter(list(site.pages)), site.requests


def test_a_crawl_of_format_1_resumes(ann):
    site = serve(tree(8))
    crawl = Crawl(ann, site)
    root = re.search(r"/crawls/file-\d+", finish(crawl.start("--pages=1")))[0]
    with ann.zookeeper() as client:
        client.delete(root, recursive=True)
        client.create(root, f"{site.url}/ --depth 20 --pages 6 --page-bytes 2097152".encode())
        for folder in ("seen", "queue", "claims", "hosts"):
            client.create(f"{root}/{folder}")
        for depth, url in enumerate((f"{site.url}/", f"{site.url}/1")):
            client.create(f"{root}/seen/{hashlib.sha256(url.encode()).hexdigest()[:32]}", url.encode())
            client.create(f"{root}/queue/{depth}-", f"{url} 0".encode(), sequence=True)
        client.delete(f"{root}/queue/0-0000000000")
    assert "the limit --pages 6 ended" in finish(crawl.start("--pages=6"))
    assert len(set(crawl.stored())) == len(crawl.stored()) == 6
    assert "an older version" in finish(crawl.start("--pages=7"), 1)


def test_a_crawl_belongs_to_its_user_unless_it_is_shared(ann):
    bob, site = ann.cluster.add_user("bob", *GRANTS), serve(tree(8))
    private, shared = Crawl(ann, site), Crawl(ann, site, "--shared")
    root, _ = (re.search(r"/crawls/file-\d+", finish(it.start("--pages=2")))[0] for it in (private, shared))
    with ann.zookeeper() as owner, bob.zookeeper() as other:
        for path in (paths := [root]):
            paths += [f"{path}/{name}" for name in owner.get_children(path)]
            with pytest.raises(NoAuthError):
                other.get(path)
        assert len(paths) > 10
    ann.cluster.quorate("fs chmod -R 777 /pages")
    assert "--shared" in finish(bob.spawn(" ".join(private.command)), 1)
    finish(bob.spawn(" ".join(shared.command[:-1])))
    assert private.result() == shared.stored() == sorted(tree(8))


def test_other_hosts_must_be_named(ann):
    """CRAWL-3"""
    other, other_port = serve({"/": ""}, host="127.0.0.2"), serve({"/": ""})
    by_name = other_port.url.replace("127.0.0.1", "localhost")
    site = serve({"/": links(other.url, other_port.url, by_name, "away"), "/away": moved(other.url)})
    assert Crawl(ann, site).result() == ["/"]
    anywhere = Crawl(ann, site, "--any-host")
    assert anywhere.result() == ["/"] and "localhost has a private address" in anywhere.said, anywhere.said
    assert not other.requests and not other_port.requests
    assert Crawl(ann, site, "--host=127.0.0.2").result() == ["/", other.url + "/"]


def test_limits_hold_over_all_processes(ann):
    """CRAWL-3"""
    site = serve(tree(200))
    assert Crawl(ann, site, "--depth=3").result(2) == sorted(tree(8))
    assert len(Crawl(ann, site, "--pages=45").result(2)) == 45
    site.requests.clear()
    limited = Crawl(ann, site, "--pages=21", rate=10)
    assert len(limited.result(2)) == 21
    # Every request of both processes reserves its time in the host's znode.
    hosts = re.search(r"/crawls/file-\d+", limited.said)[0] + "/hosts"
    with ann.zookeeper() as client:
        reservations = [client.exists(f"{hosts}/{host}").version + 1 for host in client.get_children(hosts)]
    assert reservations == [site.requests.total()]


def test_certificates_are_checked(ann):
    site = serve(tree(3), tls=server_tls(TLS / "server.pem", TLS / "server.key"))
    assert "certificate" in finish(Crawl(ann, site).start(), 1)
    assert "stored 3 pages" in finish(Crawl(ann, site).start(SSL_CERT_FILE=str(TLS / "ca.pem")))


def test_a_worker_that_stalls_right_after_its_append_stores_nothing_twice(ann):
    def relay(request):
        reply = ann.webhdfs().request(request.command, request.path, request.rfile.read(int(request.headers.get("Content-Length", 0))))
        if "RECORDAPPEND" in request.path and not stalled.is_set():
            first.send_signal(signal.SIGSTOP)
            stalled.set()
        return reply.status, {}, reply.body

    site, stalled, keys = serve(tree(5)), threading.Event(), ann.cluster[1].dir / "tls"
    crawl = Crawl(ann, site)
    first = crawl.start(QUORATE_FILES=serve({"*": relay}, tls=server_tls(keys / "server.pem", keys / "node.key")).url)
    assert stalled.wait(PATIENCE_S) and crawl.stored() == ["/"]
    finish(crawl.start())
    first.send_signal(signal.SIGCONT)
    finish(first)
    assert crawl.stored() == sorted(site.pages) and site.requests["/"] == 2, site.requests


@pytest.mark.parametrize(("pages", "failures"), [
    pytest.param(80, [faults.cut, faults.killed], id="short"),
    pytest.param(400, [faults.killed] * 3, id="killed", marks=pytest.mark.long),
    pytest.param(400, [faults.cut] * 3, id="cut", marks=pytest.mark.long),
])
@pytest.mark.slow
def test_each_page_is_stored_once_while_workers_and_nodes_fail(cluster, pages, failures):
    """CRAWL-1"""

    def wait_for_pages(count):
        goal = min(len(site.requests) + count, len(site.pages))
        wait_until("progress", lambda: len(site.requests) >= goal)

    site = serve(tree(pages))
    crawl = Crawl(cluster.add_user("ann", *GRANTS), site, "--workers=4", rate=50)
    victim, *survivors = [crawl.start() for _ in range(3)]
    for node, fault in zip(cluster, failures, strict=False):
        wait_for_pages(pages // 8)
        with fault(node):
            wait_for_pages(13)
        victim.kill()
    for process in survivors:
        finish(process)
    assert crawl.stored() == sorted(site.pages)
    # Only the four workers of the killed process lose their pages, unless a silent node costs the other eight their sessions.
    assert sum(site.requests[page] - 1 for page in site.pages) <= 4 + 8 * failures.count(faults.cut), site.requests.most_common(10)
