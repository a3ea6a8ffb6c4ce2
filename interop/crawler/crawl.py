"""`quorate crawl` against web servers on loopback, while workers and nodes die (CRAWL-1, CRAWL-3).

    crawl.py --quorate target/release/quorate
"""

import argparse
import collections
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
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
import namespaces
from cluster import QuorateCluster, Record, wait_until
from kazoo_basics import close, connect


class Site(http.server.ThreadingHTTPServer):
    """Each page is a body, a triple of status, headers and body, or a function of the request that returns either."""

    request_queue_size = 128

    def __init__(self, pages, host="127.0.0.1", tls=None):
        super().__init__((host, 0), Handler)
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
        self.send_response(status)
        for header in {"Content-Type": "text/html", "Content-Length": len(body.encode()), "Connection": "close", **headers}.items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body.encode())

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
    for reason in ("/missing: 404", "/large: larger than", "/private/2: disallowed by robots.txt"):
        assert reason in crawl.said, crawl.said
    assert "stored 0 pages" in finish(crawl.start())
    assert "was started as" in finish(crawl.start("--depth=1"), 1)


def an_unreadable_robots_file_allows_nothing(cluster):
    site = Site({"/robots.txt": (503, {"Retry-After": 0}, ""), "/": ""})
    assert "cannot read robots.txt: 503" in finish(Crawl(cluster, site).start(), 1)
    assert "/" not in site.requests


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
                     certificates_are_checked, a_worker_stalls_right_after_its_append, workers_and_nodes_are_killed):
            record.case(case.__name__.replace("_", " "), case, cluster)
    return record.close()


if __name__ == "__main__":
    namespaces.enter()
    sys.exit(main())
