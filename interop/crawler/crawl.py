"""`quorate crawl` against web servers on loopback, while workers and nodes die (CRAWL-1, CRAWL-3).

    crawl.py --quorate target/release/quorate
"""

import argparse
import collections
import email.utils
import gzip
import hashlib
import http.client
import http.server
import json
import os
import re
import signal
import ssl
import subprocess
import sys
import threading
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
import namespaces
from cluster import QuorateCluster, Record, wait_until
from kazoo_basics import close, connect


class Site(http.server.ThreadingHTTPServer):
    """Each page is a body, a triple of status, headers and body, or a function of the request that returns either."""

    request_queue_size = 128

    def __init__(self, pages, host="127.0.0.1", tls=None, port=0):
        super().__init__((host, port), Handler)
        self.pages, self.requests = pages, collections.Counter()
        self.url = f"{'https' if tls else 'http'}://{host}:{self.server_port}"
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, *_):
        """Clients are killed on purpose."""


class Handler(http.server.BaseHTTPRequestHandler):
    lock = threading.Lock()

    def do_GET(self):
        with self.lock:
            self.server.requests[self.path] += 1
        page = self.server.pages.get(self.path, self.server.pages.get("*", (404, {}, "")))
        page = page(self) if callable(page) else page
        status, headers, body = (200, {}, page) if isinstance(page, str) else page
        body = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        for header in {"Content-Type": "text/html", "Content-Length": len(body), "Connection": "close", **headers}.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body)

    do_PUT = do_POST = do_GET

    def log_message(self, *_):
        pass


def links(*targets):
    return "".join(f'<a href="{target}">link</a>\n' for target in targets)


def moved(target):
    return 301, {"Location": target}, ""


def tree(pages):
    """A binary tree whose leaves link back."""
    return {"/": links(1), **{f"/{n}": links(*(child if child < pages else "/" for child in (2 * n, 2 * n + 1))) for n in range(1, pages)}}


class Crawl:
    count = 0

    def __init__(self, cluster, site, *options, rate=0):
        Crawl.count += 1
        self.binary, self.site, self.output = cluster.binary, site, f"/crawl-{Crawl.count}"
        self.command = [self.binary, "crawl", site.url, "-vo", self.output, "--servers", ",".join(cluster.hosts), f"--rate={rate}", *options]

    def start(self, *more, **environment):
        return subprocess.Popen([*self.command, *more], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env={**os.environ, **environment})

    def stored(self):
        lines = subprocess.check_output([self.binary, "fs", "cat", self.output]).splitlines()
        return sorted(json.loads(line)["url"].removeprefix(self.site.url) for line in lines)

    def result(self, processes=1):
        self.said = "".join(finish(process) for process in [self.start() for _ in range(processes)])
        return self.stored()


def finish(process, code=0):
    said = process.communicate(timeout=120)[0]
    assert process.returncode == code, f"exit code {process.returncode}: {said}"
    return said


def links_redirects_and_robots(cluster):
    answers = iter([(503, {"Retry-After": 0}, ""), "at last"])
    site = Site({
        "/robots.txt": "\ufeffUser-agent: *\r\nDisallow: /private\r\n",
        "/": links("docs", "docs/#top", "private", "sneaky", "ping", "large", "image", "missing", "busy", "hidden", "mailto:a@b.test"),
        "/docs": moved("docs/"), "/docs/": links("a", "../"), "/docs/a": "", "/sneaky": moved("/private/2"),
        "/ping": moved("pong"), "/pong": moved("ping"), "/large": "x" * 2000, "/image": (200, {"Content-Type": "image/png"}, ""),
        "/busy": lambda _: next(answers), "/hidden": "<meta name=robots content=noindex>" + links("behind"), "/behind": "",
    })
    crawl = Crawl(cluster, site, "--page-bytes=1000")
    assert crawl.result() == ["/", "/behind", "/busy", "/docs/", "/docs/a"], crawl.said
    assert site.requests == collections.Counter([*site.pages, "/missing", "/busy"]), site.requests
    for reason in ("/missing: 404", "/large: larger than", "/private/2: disallowed by robots.txt", "/pong: redirect loop", "--page-bytes 1000: 1"):
        assert reason in crawl.said, crawl.said
    assert "stored 0 pages" in finish(crawl.start())
    assert "was started as" in finish(crawl.start("--depth=1"), 1)
    crawl.command.remove("--page-bytes=1000")
    assert "/large" in crawl.result()


def an_unreadable_robots_file_allows_nothing(cluster):
    site = Site({"/robots.txt": (503, {"Retry-After": 0}, ""), "/": ""})
    crawl = Crawl(cluster, site, "--retry-for=0")
    assert "cannot read robots.txt: 503" in finish(crawl.start(), 1)
    assert "/" not in site.requests
    del site.pages["/robots.txt"]
    assert crawl.result() == ["/"]


def no_page_is_lost_in_an_outage(cluster):
    site = Site(tree(60))
    crawl = Crawl(cluster, site, "--retry-for=100", rate=100)
    process = crawl.start()
    wait_until("progress", lambda: len(site.requests) > 10, 60)
    site.shutdown()
    site.server_close()
    assert any("will retry" in line and "refused" in line for line in process.stdout)
    Site(site.pages, port=site.server_port)
    finish(process)
    assert crawl.stored() == sorted(site.pages)


def the_next_run_fetches_what_was_unavailable(cluster):
    site = Site({"/": links("a", "cut", "gone"), "/a": (503, {}, ""), "/cut": (200, {"Content-Length": 9}, "x"), "/b": ""})
    crawl = Crawl(cluster, site, "--retry-for=0")
    assert "incomplete: 2 of the URLs" in finish(crawl.start(), 1)
    site.pages |= {"/a": links("b"), "/cut": ""}
    assert crawl.result() == ["/", "/a", "/b", "/cut"]
    assert site.requests == collections.Counter([*site.pages, "/robots.txt", "/robots.txt", "/gone", "/a", "/cut"]), site.requests


def higher_limits_continue_a_crawl(cluster):
    site = Site(tree(64))
    crawl = Crawl(cluster, site)
    for depth, pages, stored, named in ((2, 3, 3, "--pages 3"), (2, 10, 4, "--depth 2"), (9, 10, 10, "--pages 10"), (9, 64, 64, "")):
        said = finish(crawl.start(f"--depth={depth}", f"--pages={pages}"))
        assert len(crawl.stored()) == stored and (f"the limit {named} ended" in said if named else "limit" not in said), said
    assert crawl.stored() == sorted(site.pages) and all(site.requests[page] == 1 for page in site.pages), site.requests
    # These links are too many to keep, so their page is fetched again.
    site = Site({"/": links(*(f"{n}{'x' * 2000}" for n in range(140))), "*": ""})
    crawl = Crawl(cluster, site)
    for pages in (2, 5):
        finish(crawl.start(f"--pages={pages}"))
        assert len(crawl.stored()) == pages
    assert site.requests["/"] == 2


def retry_after_pauses_the_whole_server(cluster):
    def page(_):
        times.append(time.time())
        return (429, {"Retry-After": email.utils.formatdate(times[0] + 3, usegmt=True)}, "") if len(times) == 1 else ""

    times = []
    site = Site({"/": links(1, 2, 3), "/robots.txt": "", "*": page})
    assert len(Crawl(cluster, site, "--workers=1").result()) == 4
    assert times[1] >= int(times[0] + 3), times
    site = Site({"/": links(1, 2, 3), "/robots.txt": "", "*": (503, {"Retry-After": 3600}, "")})
    said = finish(Crawl(cluster, site, "--workers=1").start(), 1)
    assert "asks for a pause of 3600 s" in said and site.requests.total() == 3, said


def sitemaps_codings_and_headers(cluster):
    site = Site({"/": (200, {"Content-Encoding": "gzip"}, gzip.compress(links("draft", "private").encode())), "/lonely": "", "/listed": ""})
    rules = f"Sitemap: {site.url}/index.xml\nUser-agent: *\nDisallow: /private"
    site.pages |= {
        "/robots.txt": (200, {"Content-Encoding": "gzip"}, gzip.compress(rules.encode())),
        "/draft": (200, {"X-Robots-Tag": "noindex"}, ""),
        "/index.xml": "<sitemapindex>" + "".join(f"<sitemap><loc>{site.url}/{it}</loc></sitemap>" for it in ("a.xml.gz", "b.txt")) + "</sitemapindex>",
        "/a.xml.gz": (200, {"Content-Type": "application/gzip"}, gzip.compress(f"<urlset><url><loc>{site.url}/lonely</loc></url></urlset>".encode())),
        "/b.txt": (200, {"Content-Type": "text/plain"}, f"{site.url}/listed\n{site.url}/private\n"),
    }
    assert Crawl(cluster, site).result() == ["/", "/listed", "/lonely"]
    assert site.requests == collections.Counter(list(site.pages)), site.requests


def a_crawl_of_format_1_resumes(cluster):
    site = Site(tree(8))
    crawl, client = Crawl(cluster, site), connect(cluster.hosts[0])
    root = re.search(r"/crawls/file-\d+", finish(crawl.start("--pages=1")))[0]
    client.delete(root, recursive=True)
    client.create(root, f"{site.url}/ --depth 20 --pages 6 --page-bytes 2097152".encode())
    for folder in ("seen", "queue", "claims", "hosts"):
        client.create(f"{root}/{folder}")
    for depth, url in enumerate((f"{site.url}/", f"{site.url}/1")):
        client.create(f"{root}/seen/{hashlib.sha256(url.encode()).hexdigest()[:32]}", url.encode())
        client.create(f"{root}/queue/{depth}-", f"{url} 0".encode(), sequence=True)
    client.delete(f"{root}/queue/0-0000000000")
    close(client)
    assert "the limit --pages 6 ended" in finish(crawl.start("--pages=6"))
    assert len(set(crawl.stored())) == len(crawl.stored()) == 6
    assert "an older version" in finish(crawl.start("--pages=7"), 1)


def other_hosts_must_be_named(cluster):
    other, other_port = Site({"/": ""}, "127.0.0.2"), Site({"/": ""})
    by_name = other_port.url.replace("127.0.0.1", "localhost")
    site = Site({"/": links(other.url, other_port.url, by_name, "away"), "/away": moved(other.url)})
    assert Crawl(cluster, site).result() == ["/"]
    anywhere = Crawl(cluster, site, "--any-host")
    assert anywhere.result() == ["/"] and "localhost has a private address" in anywhere.said, anywhere.said
    assert not other.requests and not other_port.requests
    assert Crawl(cluster, site, "--host=127.0.0.2").result() == ["/", other.url + "/"]


def limits_hold_over_all_processes(cluster):
    site = Site(tree(200))
    assert Crawl(cluster, site, "--depth=3").result(2) == sorted(tree(8))
    assert len(Crawl(cluster, site, "--pages=45").result(2)) == 45
    site.requests.clear()
    limited = Crawl(cluster, site, "--pages=21", rate=10)
    assert len(limited.result(2)) == 21
    # Every request of both processes reserves its time in the host's znode.
    hosts, client = re.search(r"/crawls/file-\d+", limited.said)[0] + "/hosts", connect(cluster.hosts[0])
    reservations = [client.exists(f"{hosts}/{host}").version + 1 for host in client.get_children(hosts)]
    close(client)
    assert reservations == [site.requests.total()]


def certificates_are_checked(cluster):
    certificate, key = (os.path.join(cluster.place, name) for name in ("site.pem", "site.key"))
    options = "-x509 -newkey ed25519 -nodes -subj /CN=site -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    subprocess.run(["openssl", "req", *options.split(), "-out", certificate, "-keyout", key], check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    site = Site(tree(3), tls=tls)
    assert "certificate" in finish(Crawl(cluster, site).start(), 1)
    assert "stored 3 pages" in finish(Crawl(cluster, site).start(SSL_CERT_FILE=certificate))


def a_worker_stalls_right_after_its_append(cluster):
    def relay(request):
        node = http.client.HTTPConnection(cluster.members()[1]["webhdfs"])
        node.request(request.command, request.path, request.rfile.read(int(request.headers.get("Content-Length", 0))))
        reply = node.getresponse()
        if "RECORDAPPEND" in request.path and not stalled.is_set():
            first.send_signal(signal.SIGSTOP)
            stalled.set()
        return reply.status, {}, reply.read().decode()

    site, stalled = Site(tree(5)), threading.Event()
    crawl = Crawl(cluster, site)
    first = crawl.start("--files", Site({"*": relay}).url)
    assert stalled.wait(60) and crawl.stored() == ["/"]
    finish(crawl.start())
    first.send_signal(signal.SIGCONT)
    finish(first)
    assert crawl.stored() == sorted(site.pages) and site.requests["/"] == 2, site.requests


def workers_and_nodes_are_killed(cluster):
    """CRAWL-1: each page is stored once."""
    site = Site(tree(400))
    crawl = Crawl(cluster, site, "--workers=4", rate=100)
    victim, *survivors = [crawl.start() for _ in range(3)]
    for node in cluster.ids:
        wait_until("progress", lambda node=node: len(site.requests) > 80 * node, 60)
        cluster.kill(node)
        cluster.start(node)
        victim.kill()
    for process in survivors:
        finish(process)
    assert crawl.stored() == sorted(site.pages)
    repeated = sum(site.requests[page] - 1 for page in site.pages)
    assert repeated <= 4, site.requests.most_common(10)
    return f"{repeated} pages were fetched again"


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    record = Record()
    with QuorateCluster(parser.parse_args().quorate) as cluster:
        os.environ["QUORATE_FILES"] = ",".join(node["webhdfs"] for node in cluster.members().values())
        for case in (links_redirects_and_robots, an_unreadable_robots_file_allows_nothing, other_hosts_must_be_named, limits_hold_over_all_processes,
                     no_page_is_lost_in_an_outage, the_next_run_fetches_what_was_unavailable, higher_limits_continue_a_crawl,
                     retry_after_pauses_the_whole_server, sitemaps_codings_and_headers, a_crawl_of_format_1_resumes,
                     certificates_are_checked, a_worker_stalls_right_after_its_append, workers_and_nodes_are_killed):
            record.case(case.__name__.replace("_", " "), case, cluster)
    return record.close()


if __name__ == "__main__":
    namespaces.enter()
    sys.exit(main())
