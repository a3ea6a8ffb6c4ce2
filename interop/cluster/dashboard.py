"""The dashboard in a real browser, on real processes.

    dashboard.py --quorate target/release/quorate [--within-s 2] [--cost]

Pages render at desktop and phone width without a console error, and are read and used without a mouse; what clients put into znodes stays text; a killed leader shows
in time; a page whose node dies finds it again, with what it missed; an open page costs little, with five busy members too; the clients of all nodes
are listed, and who watches what through each; long lists of keys are turned over; members that come and go show; a simulated run is played. Znodes and keys
are changed where that is allowed (`edits`). That a full disk shows tests `disk.py`.
"""

import argparse
import contextlib
import hashlib
import json
import os
import re
import select
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
from pathlib import Path

from kazoo.client import KazooClient
from kazoo.security import make_digest_acl

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))
import edits
from browser import FAINT, Browser
from cluster import QuorateCluster, Record, wait_until
from etcd_kill import Gateway, b64
from reconfigure import MEMBER, Growing

PAGES = {
    "cluster": "document.querySelectorAll('#nodes .pill').length === 3 && document.querySelector('#capacity meter')",
    "raft": "document.querySelectorAll('#picture circle.body').length === 3 && document.querySelector('#picture .crown')",
    "figures": "document.querySelectorAll('#plots .curve').length >= 3 && document.querySelector('#plots .curve[d^=M]')",
    "znodes": "document.querySelectorAll('#znode-tree [role=treeitem]').length > 2",
    "keys": "document.querySelectorAll('#keys tbody button').length > 0",
    "redis": "document.querySelector('#redis-replicas .empty')?.textContent === 'No node has a replica yet.'",
    "guests": "document.querySelector('#guests-note').textContent.startsWith('No guest')",
    "clients": "document.querySelectorAll('#clients tbody code').length > 0",
}
BAD_NAME, BAD_DATA = "<img src=x onerror=window.bad=1>", b"</pre><script>window.bad=1</script>"
KIB_MOST, CORE_MOST = 20.0, 0.01


# A run of three servers, as docs/testing/trace.md has it: n1 leads, is cut off, n2 takes over and n1's entry 2 is replaced; then n3 crashes.
TRACE = [
    {"t": 0, "e": "state", "n": 1, "role": "Leader", "term": 1, "base": [0, 0], "last": [0, 0], "commit": 0, "applied": 0, "durable": 0, "digest": "0"},
    {"t": 0, "e": "state", "n": 2, "role": "Follower", "term": 1, "base": [0, 0], "last": [0, 0], "commit": 0, "applied": 0, "durable": 0, "digest": "0"},
    {"t": 0, "e": "state", "n": 3, "role": "Follower", "term": 1, "base": [0, 0], "last": [0, 0], "commit": 0, "applied": 0, "durable": 0, "digest": "0"},
    {"t": 1000000, "e": "wrote", "n": 1, "mark": 1, "entries": [[1, 1], [2, 1]]},
    {"t": 1500000, "e": "sent", "n": 1, "to": 2, "id": 1, "about": "AppendEntries term 1", "arrives": []},
    {"t": 2000000, "e": "cut", "n": 1, "to": 2}, {"t": 2000000, "e": "cut", "n": 2, "to": 1},
    {"t": 2000000, "e": "cut", "n": 1, "to": 3}, {"t": 2000000, "e": "cut", "n": 3, "to": 1},
    {"t": 3000000, "e": "state", "n": 2, "role": "Leader", "term": 2, "base": [0, 0], "last": [1, 1], "commit": 1, "applied": 1, "durable": 1, "digest": "1"},
    {"t": 4000000, "e": "healed"},
    {"t": 5000000, "e": "wrote", "n": 1, "mark": 2, "truncated": 2, "entries": [[2, 2], [3, 2]]},
    {"t": 5500000, "e": "something new", "n": 1},
    {"t": 6000000, "e": "crashed", "n": 3, "noticed": False},
    {"t": 7000000, "e": "violated", "text": "Log Matching"},
]

# Expressions over the modules and that run, and what they come to.
READ = [
    ("trace.nodes", [1, 2, 3]),
    ("trace.story.map((item) => item.text)", [
        "partition: n1 | n2 n3", "n2 is elected leader of term 2", "all links work again",
        "n1 removes its entries from 2 on, and writes 2@2 to 3@2", "n3 crashes silently", "Log Matching"]),
    ("[1, 4.9, 5].map((t) => traces.serverAt(trace, 1, t).group.terms)", [[[1, 1]], [[1, 1]], [[1, 1], [2, 2]]]),
    ("[5.9, 6].map((t) => traces.serverAt(trace, 3, t).down)", [False, True]),
    ("[1.9, 2, 4].map((t) => traces.cutAt(trace, t).size)", [0, 4, 0]),
    ("[trace.violation.t, trace.skipped, trace.messages[0].arrives.length]", [7, 1, 0]),
    ("traces.parts([1, 2, 3, 4], new Set(['1-2', '1-3', '4-1']))", [[1], [2, 3, 4]]),
    ("['RequestPreVote term 2', 'Heartbeat term 1', 'AppendEntries term 1', 'ReadAnswer term 3'].map(traces.kindOf)", ["votes", "signs", "entries", "reads"]),
    # As `board.rs` makes its steps.
    ("news.patched({ a: [1, { b: 2 }], c: 3 }, { a: { 1: { b: [4] } }, c: null, d: [[5]] })", {"a": [1, {"b": 4}], "d": [5]}),
    # Points that come again after a lost connection take the place of those that were known, and nothing else does.
    ("(() => { const h = new figures.History(); h.add({ 1: [[1000, 1], [3000, 2]] }, 100); h.add({ 1: [[3010, 3], [5000, 4]] }, 100); "
     "return h.of('ops', 1).map(({ at, value }) => [at, value]); })()", [[1100, 1], [3110, 3], [5100, 4]]),
    # Who could not be asked once what may be changed is asked again.
    ("(async () => { const ask = window.fetch; window.fetch = () => Promise.reject(new Error('no connection')); const before = await edits.rights(); "
     "window.fetch = ask; return [before, (await edits.rights()).role]; })()", [{}, "admin"]),
    # A finding overrides the summary of its own services only.
    ("['redis', 'files'].map((it) => services.withFindings(it, { health: { findings: "
     "[{ name: 'writes_refused', severity: 'error', cause: 'no room', next: 'x', services: ['redis'] }] } }, { state: 'healthy', text: 'Fine.' }))"
     ".map((it) => `${it.state}: ${it.text}`)", ["failing: No room.", "healthy: Fine."]),
    # Without a majority, a service is not healthy, whatever its own summary says.
    ("['healthy', 'off'].map((state) => services.withFindings('jobs', { health: { findings: "
     "[{ name: 'no_majority', severity: 'error', cause: 'x', next: 'x', services: [] }] } }, { state }).state)", ["failing", "off"]),
]


class Dashboard:
    def __init__(self, cluster, browser, within_s):
        self.cluster, self.browser, self.within_s = cluster, browser, within_s

    def url(self, i, path="/"):
        return "http://%s%s" % (self.cluster.members()[i]["admin"], path)

    def get(self, i, path):
        with urllib.request.urlopen(self.url(i, path), timeout=5) as answer:
            return json.load(answer)

    def open(self, i, page="raft", **kind):
        opened = self.browser.page(**kind)
        opened.go(self.url(i, "/#" + page))
        opened.wait("page " + page, "document.body && %s" % PAGES[page])
        return opened

    def pages(self, width, dark):
        for name in PAGES:
            with self.open(2, name, width=width, dark=dark) as page:
                overflow = page.run("document.documentElement.scrollWidth - innerWidth")
                assert overflow <= 0, "%s is %d pixels too wide" % (name, overflow)
                nameless = page.run("[...document.querySelectorAll('button, a, input, [role=img]')].filter((e) => !(e.textContent.trim() "
                                    "|| e.getAttribute('aria-label') || e.labels?.length)).length")
                assert nameless == 0, "%s: %d controls have no name" % (name, nameless)
                assert not page.run(FAINT), "%s: %s" % (name, page.run(FAINT))
                assert not page.problems, page.problems

    def overview(self):
        """The first page names the services as users do, counts their data, and lists every service's addresses."""
        with self.browser.page() as page:
            page.go(self.url(1))
            page.wait("a healthy cluster", "document.querySelector('#headline').textContent === 'Nothing needs attention.' && %s" % PAGES["cluster"])
            text = page.run("document.querySelector('main').innerText")
            assert re.search(r"Znodes: [1-9].*Keys: [1-9]", text, re.S), text
            assert not re.search(r"coordination|matchIndex", text), text
            for port in ("zookeeper", "etcd", "redis", "webhdfs"):
                assert ",".join(member[port] for member in self.cluster.members().values()) in text, (port, text)

    def modules(self):
        with self.open(1) as page:
            lines = json.dumps("\n".join(json.dumps(event) for event in TRACE))
            page.run("(async () => { window.traces = await import('/dashboard/trace.js'); window.figures = await import('/dashboard/figures.js'); "
                     "window.news = await import('/dashboard/news.js'); "
                     "window.edits = await import('/dashboard/edits.js?unused'); window.services = await import('/dashboard/services.js'); "
                     "window.trace = traces.readTrace(%s); })()" % lines)
            for expression, expected in READ:
                came_to = page.run(expression)
                assert came_to == expected, "%s: %s, not %s" % (expression, came_to, expected)

    def keyboard(self):
        """The picture is drawn anew about once a second; what the keyboard has reached beside it stays reached."""
        with self.open(1) as page:
            page.run("window.picture = document.querySelector('#picture svg'); "
                     "window.reached = document.querySelectorAll('#picture .segments button')[1]; reached.focus()")
            page.wait("another picture", "document.querySelector('#picture svg') !== picture")
            assert page.run("document.activeElement === reached"), "the focus was lost"
            page.run("reached.click()")
            page.wait("the other group", "reached.getAttribute('aria-pressed') === 'true' && document.querySelector('#groups .group').id === 'group-' + reached.value")

    def policy(self):
        with urllib.request.urlopen(self.url(1), timeout=5) as answer:
            policy = answer.headers["Content-Security-Policy"]
        assert "default-src 'none'" in policy and "unsafe" not in policy, policy
        request = urllib.request.Request(self.url(1, "/dashboard/znodes/"), headers={"Host": "evil.example"})
        try:
            urllib.request.urlopen(request, timeout=5)
        except urllib.error.HTTPError as error:
            assert error.code == 403, error.code
        else:
            raise AssertionError("another site's name was answered")

    def text_stays_text(self):
        with self.open(1, "znodes") as page:
            page.run("document.getElementById('znode-path').value = '/app/%s'; document.getElementById('znode-form').requestSubmit()" % BAD_NAME)
            page.wait("the znode", "document.querySelector('#znode pre')?.textContent.includes('</pre><script>')")
            assert page.run("document.querySelectorAll('#znode img, #znode script, #znode-tree img').length") == 0
            assert page.run("window.bad") is None and not page.problems, page.problems

    def keys(self):
        with self.open(3, "keys") as page:
            page.run("document.getElementById('keys-prefix').value = 'app/'; document.getElementById('keys-form').requestSubmit()")
            page.wait("the key", "document.querySelector('#keys button')?.textContent === %s" % json.dumps("app/" + BAD_NAME))
            page.run("document.querySelector('#keys button').click()")
            page.wait("its value", "document.querySelector('#key pre')?.textContent === %s" % json.dumps(BAD_DATA.decode()))
            assert page.run("window.bad") is None and not page.problems, page.problems
        future = self.get(1, "/dashboard/keys/999/")
        assert "future" in future["error"], future

    def many_keys(self):
        """A list that is too long for one page is turned over, and back."""
        puts = [{"requestPut": {"key": b64("many/%03d" % i), "value": b64("x")}} for i in range(120)]
        Gateway(self.cluster.members()[2]["etcd"]).call("/v3/kv/txn", {"success": puts})
        with self.open(2, "keys") as page:
            page.run("document.getElementById('keys-prefix').value = 'many/'; document.getElementById('keys-form').requestSubmit()")
            seen = "document.querySelector('#keys button')?.textContent === 'many/%s' && document.getElementById('keys-place').textContent === '%s of 120'"
            page.wait("the first keys", seen % ("000", "1 to 100"))
            page.run("document.getElementById('keys-on').click()")
            page.wait("the others", seen % ("100", "101 to 120"))
            assert page.run("document.getElementById('keys-on').disabled")
            page.run("document.getElementById('keys-back').click()")
            page.wait("the first keys again", seen % ("000", "1 to 100"))
            assert not page.problems, page.problems

    def clients(self):
        """Whichever node serves the page, it lists the clients of every node and both services."""
        callers = [Gateway(self.cluster.members()[i]["etcd"]) for i in self.cluster.ids]
        for caller in callers:
            caller.call("/v3/kv/range", {"key": b64("x")})
        watching = subprocess.Popen([self.cluster.binary, "kv", "--servers", self.cluster.members()[2]["etcd"], "watch", "x"], stdout=subprocess.DEVNULL)
        rows = "[...document.querySelectorAll('#clients tbody tr')].map((row) => [...row.cells].map((cell) => cell.textContent))"
        try:
            with self.open(1, "clients") as page:
                for i in self.cluster.ids:
                    page.wait("clients of n%d" % i, "['ZooKeeper', 'etcd'].every((name) => %s.some((row) => row[1] === 'n%d' && row[2] === name))" % (rows, i))
                page.wait("who watches keys", "%s.some((row) => row[1] === 'n2' && row.includes('1 stream'))" % rows)
                assert not page.problems, page.problems
        finally:
            watching.kill()
            watching.wait()

    def watches(self):
        """Whichever node serves the page, it tells who watches through each; one that is down is named, and hides nothing of the others."""
        leader = self.cluster.leader()
        asked, silent = [i for i in self.cluster.ids if i != leader]

        def told(i):
            return self.get(asked, "/dashboard/watches/keys/seen/")["nodes"].get(str(i)) or {}
        watching = subprocess.Popen([self.cluster.binary, "kv", "--servers", self.cluster.members()[leader]["etcd"], "watch", "seen/key"], stdout=subprocess.DEVNULL)
        client = KazooClient(hosts=self.cluster.host(leader))
        try:
            client.start()
            client.get_children("/app", watch=lambda _: None)
            wait_until("the watch is set", lambda: told(leader).get("total") == 1)
            assert told(asked) == {"watches": [], "total": 0}, told(asked)
            self.see_watches(asked, leader, "")
            self.cluster.kill(silent)
            self.see_watches(asked, leader, "; n%d did not answer" % silent)
            self.cluster.start(silent)
            wait_until("it tells again", lambda: told(silent))
        finally:
            client.stop()
            client.close()
            watching.kill()
            watching.wait()

    def see_watches(self, asked, through, silence):
        """Pages of one node tell of the only watch on `/app`, and the only one on `seen/key`, through another."""
        with self.open(asked, "znodes") as page:
            page.run("document.getElementById('znode-path').value = '/app'; document.getElementById('znode-form').requestSubmit()")
            page.wait("who watches the znode", "document.querySelector('#znode h2')?.textContent === '/app' "
                      "&& /^children by 0x[0-9a-f]+ at n%d%s$/.test(document.querySelector('#znode .facts dd:last-child')?.textContent)" % (through, silence))
            page.run("location.hash = '#keys'")
            page.wait("the keys", PAGES["keys"])
            page.run("document.getElementById('keys-prefix').value = 'seen/'; document.getElementById('keys-form').requestSubmit()")
            page.wait("who watches keys", "[...document.querySelectorAll('#watched tbody td')].map((cell) => cell.textContent).join() === 'seen/key,n%d,1' "
                      "&& document.getElementById('watched-note').textContent === '1 set%s'" % (through, silence))
            assert not page.problems, page.problems

    def links(self):
        """A page of a follower tells how far the leader is from each of the others."""
        follower = next(i for i in self.cluster.ids if i != self.cluster.leader())
        with self.open(follower) as page:
            page.wait("round trips on both links", "(() => { const labels = [...document.querySelectorAll('#picture .label text')]; "
                      "return labels.length === 2 && labels.every((label) => /\\d\u2009(µs|ms)/.test(label.textContent)); })()")

    def curves_at_once(self):
        """A page that has just been opened shows what was before."""
        wait_until("some figures of each node", lambda: all(node["uptime_ms"] > 15_000 for node in self.cluster.status().values()))
        with self.open(1, "figures") as page:
            # A point comes every two seconds: the page cannot have drawn so many by itself.
            points = page.run("document.querySelector('#plot-memory .curve').getAttribute('d').split('L').length")
            assert points > 4, "%d points" % points

    def hidden(self):
        znode = self.get(1, "/dashboard/znodes/app/secret")
        assert znode == {"path": "/app/secret", "hidden": True}, znode
        watches = self.get(1, "/dashboard/watches/znodes/app/secret")["nodes"]
        assert watches == {str(i): {"hidden": True} for i in self.cluster.ids}, watches
        holder = self.get(1, "/dashboard/znodes/app/worker")["holder"]
        assert holder["server"] in self.cluster.ids, holder

    def leader_killed(self):
        leader = self.cluster.leader()
        other = next(i for i in self.cluster.ids if i != leader)
        with self.open(other) as page:
            self.cluster.kill(leader)
            began = time.monotonic()
            page.wait("the dead leader shows", "document.querySelector('#picture .gone .name')?.textContent === 'n%d'" % leader, self.within_s)
            page.wait("the new leader shows", "document.querySelector('#picture .leader .name')", self.within_s)
            took = time.monotonic() - began
            self.cluster.start(leader)
            page.wait("it shows that the node is back", "!document.querySelector('#picture .gone')", 20)
            assert took <= self.within_s, "%.2f s" % took
            assert not page.problems, page.problems
            return "%.2f s after kill -9" % took

    def page_finds_its_node_again(self):
        with self.open(3) as page:
            self.cluster.kill(3)
            page.wait("the page says that its node is gone", "!document.getElementById('trouble').hidden")
            assert page.run("document.querySelectorAll('#trouble a').length") == 2
            page.run("document.querySelector('#trouble a').focus()")
            time.sleep(6)  # a curve is broken where nothing is known of five seconds
            assert page.run("document.activeElement.closest('#trouble') !== null"), "the keyboard cannot take the way to the others"
            self.cluster.start(3)
            page.wait("the page goes on", "document.getElementById('trouble').hidden && !document.querySelector('#picture .gone')", 20)
            page.run("location.hash = '#figures'")
            whole = "[0, 1].map((i) => document.querySelectorAll('#plot-memory .curve')[i]?.getAttribute('d').split('M').length - 1).join()"
            page.wait("what it missed of the others", "%s === '1,1'" % whole)
            assert page.run("document.querySelectorAll('#plot-memory .curve')[0].getAttribute('d').split('L').length") > 3

    def connection_lost_on_the_way(self):
        """Neither the page nor the node is told: only the silence says so."""
        cable = Cable(self.cluster.members()[1]["admin"])
        with self.browser.page() as page:
            page.go("http://%s/#raft" % cable.address)
            page.wait("the page", "document.body && %s" % PAGES["raft"])
            cable.cuts += 1
            time.sleep(1)  # for what was on its way
            page.run("window.picture = document.querySelector('#picture svg'); null")
            page.wait("the page goes on", "document.querySelector('#picture svg') !== picture && document.getElementById('trouble').hidden")
            assert not page.problems, page.problems

    def player(self, quorate):
        with tempfile.TemporaryDirectory() as directory:
            trace, html, again = [os.path.join(directory, name) for name in ("storm.jsonl", "storm.html", "again.html")]
            for command in (["sim", "raft", "--seed", "5", "--trace", trace, "--html", html], ["trace", trace, "--html", again]):
                subprocess.run([quorate] + command, check=True, capture_output=True, timeout=120)
            assert os.path.getsize(again) > os.path.getsize(trace)
            with self.browser.page() as alone:
                alone.go("file://" + html)
                self.play(alone)
            with self.browser.page(width=390, height=844, dark=True) as served:
                served.go(self.url(1, "/dashboard/player"))
                served.wait("the player", "document.querySelector('#back a')")
                root = served.call("DOM.getDocument")["root"]["nodeId"]
                chooser = served.call("DOM.querySelector", nodeId=root, selector="#file")["nodeId"]
                served.call("DOM.setFileInputFiles", nodeId=chooser, files=[trace])
                return self.play(served)

    def play(self, page):
        page.wait("the run", "document.querySelectorAll('#story li').length > 5", 20)
        drawn = "(() => { const c = document.getElementById('diagram'); const d = c.getContext('2d').getImageData(0, 0, c.width, c.height).data; " \
                "return d.filter((v, i) => i % 4 === 3 && v > 0).length })()"
        assert page.run(drawn) > 5000, "the diagram is empty"
        time_of = "document.getElementById('time').textContent"
        seen = {page.run(time_of)}
        for key in ("ArrowRight", "e", "f", "."):
            page.press(key)
            page.wait("key %s moves" % key, "!%s.includes(%s)" % (json.dumps(sorted(seen)), time_of))
            seen.add(page.run(time_of))
        page.press(" ")
        page.wait("it plays", "!%s.includes(%s)" % (json.dumps(sorted(seen)), time_of))
        assert page.run("document.documentElement.scrollWidth - innerWidth") <= 0, "too wide"
        assert not page.run(FAINT), page.run(FAINT)
        assert not page.problems, page.problems
        return page.run("document.getElementById('summary').textContent")


class Cable:
    """Carries connections to a node. With each cut the streams that there are stay open and carry nothing more; later ones are carried."""

    def __init__(self, node):
        host, port = node.rsplit(":", 1)
        self.node, self.cuts = (host, int(port)), 0
        self.port = socket.create_server(("127.0.0.1", 0))
        self.address = "127.0.0.1:%d" % self.port.getsockname()[1]
        threading.Thread(target=self.take, daemon=True).start()

    def take(self):
        while True:
            page = self.port.accept()[0]
            threading.Thread(target=self.carry, args=(page, socket.create_connection(self.node)), daemon=True).start()

    def carry(self, page, node):
        """Until one end closes it."""
        began = None  # how many cuts there were when it became a stream
        with page, node, contextlib.suppress(OSError):
            while True:
                for end in select.select([page, node], [], [])[0]:
                    data = end.recv(1 << 16)
                    if not data:
                        return
                    if b"GET /dashboard/stream" in data:
                        began = self.cuts
                    if began in (None, self.cuts):
                        (node if end is page else page).sendall(data)


class Load(threading.Thread):
    """Writes and reads of both services, so that every count moves and every histogram has many buckets."""

    def __init__(self, cluster):
        super().__init__(daemon=True)
        self.clients = [KazooClient(hosts=host) for host in cluster.hosts]
        self.callers = [Gateway(member["etcd"]) for member in cluster.members().values()]
        for client in self.clients:
            client.start()
        self.clients[0].ensure_path("/load")
        self.over = False

    def run(self):
        while not self.over:
            asked = [client.set_async("/load", b"x" * 100) for client in self.clients for _ in range(20)]
            asked += [client.get_async("/load") for client in self.clients for _ in range(100)]
            for caller in self.callers:
                caller.call("/v3/kv/put", {"key": b64("load"), "value": b64("x")})
            for answer in asked:
                answer.get(30)

    def end(self):
        self.over = True
        self.join()
        for client in self.clients:
            client.stop()
            client.close()


def cpu(pid):
    """Seconds of a core that a process has had, with all its threads."""
    total = 0
    for thread in os.listdir("/proc/%d/task" % pid):
        with open("/proc/%d/task/%s/schedstat" % (pid, thread)) as f:
            total += int(f.read().split()[0])
    return total / 1e9


def spent(cluster, seconds, work=lambda: time.sleep(0.1)):
    """What share of a core each node has had, while something went on for so long."""
    pids, end = [cluster.pid(i) for i in cluster.ids], time.monotonic() + seconds
    began = [cpu(pid) for pid in pids]
    while time.monotonic() < end:
        work()
    return [(cpu(pid) - before) / seconds for pid, before in zip(pids, began)]


def cost(quorate, nodes):
    """A stream is read by a script: its bytes while the cluster is busy, and what all nodes spend on it, beyond what they spend anyway, once it is quiet."""
    seconds, took = 8, 0
    with QuorateCluster(quorate, nodes) as cluster:
        load = Load(cluster)
        load.start()
        time.sleep(seconds)
        with urllib.request.urlopen("http://%s/dashboard/stream" % cluster.members()[1]["admin"], timeout=5) as stream:
            def read():
                nonlocal took
                took += len(stream.read1(1 << 16))
            spent(cluster, seconds, read)
            busy, took = took / seconds / 1024, 0
            load.end()
        time.sleep(2)
        before = spent(cluster, seconds)
        with urllib.request.urlopen("http://%s/dashboard/stream" % cluster.members()[1]["admin"], timeout=5) as stream:
            more = max(now - then for now, then in zip(spent(cluster, seconds, read), before))
        quiet = took / seconds / 1024
    assert 0.1 < quiet < KIB_MOST and 0.1 < busy < KIB_MOST, "%.1f KiB/s, busy %.1f" % (quiet, busy)
    assert more < CORE_MOST, "%.2f %% of a core" % (100 * more)
    return "%.1f KiB/s, under load %.1f; at most %.2f %% of a core" % (quiet, busy, 100 * max(more, 0))


def with_passwords(quorate, browser):
    """While etcd's clients need passwords, keys are for who may take a backup; others are told so, and how they can be one."""
    with tempfile.TemporaryDirectory() as place:
        tokens, config = (os.path.join(place, name) for name in ("tokens", "config.toml"))
        with open(tokens, "w") as f:
            f.write("admin ann %s\n" % hashlib.sha256(b"open sesame").hexdigest())
        with open(config, "w") as f:
            f.write("[admin_access]\ntokens = %s\nanyone_may_look = true\n" % json.dumps(tokens))
        with QuorateCluster(quorate, config=config) as cluster, browser.page() as page:
            member = cluster.members()[1]
            gateway, url = Gateway(member["etcd"]), "http://%s/" % member["admin"]
            gateway.call("/v3/kv/put", {"key": b64("hidden"), "value": b64("x")})
            gateway.call("/v3/auth/user/add", {"name": "root", "password": "pw"})
            gateway.call("/v3/auth/role/add", {"name": "root"})
            gateway.call("/v3/auth/user/grant", {"user": "root", "role": "root"})
            gateway.call("/v3/auth/enable", {})
            request = urllib.request.Request(url + "dashboard/keys/0/", headers={"Authorization": "Bearer open sesame"})
            with urllib.request.urlopen(request, timeout=5) as answer:
                assert [kv["key"] for kv in json.load(answer)["keys"]] == ["hidden"]
            page.go(url + "#keys")
            page.wait("why nothing is shown, and the way in", "document.querySelector('#keys-note a')?.getAttribute('href') === '/dashboard/sign-in' "
                      "&& document.getElementById('keys-note').textContent.startsWith('etcd authentication is on')")
            assert "hidden" not in page.run("document.getElementById('page-keys').textContent")
            assert not page.problems, page.problems


def members_come_and_go(quorate):
    """One is added, which has not started; it starts; it is removed. The page and `quorate status` say so."""
    with Growing(quorate, 4) as cluster, Browser() as browser, browser.page() as page:
        page.go("http://%s/#raft" % cluster.members()[1]["admin"])
        roles = "[...document.querySelectorAll('#picture .role')].map((e) => e.textContent).join(' ')"
        page.wait("three members", "%s.split(' ').sort().join(' ') === 'follower follower leader'" % roles)
        cluster.member("add", cluster.address(MEMBER, 4))
        page.wait("the new one, which has not started", "%s.includes('not started')" % roles)
        assert not cluster.status()[4]["alive"], "status does not know that it has not started"
        cluster.join(4)
        page.wait("the new one following", "%s.split(' ').filter((role) => role === 'follower').length === 3" % roles, 40)
        wait_until("status knows it", lambda: cluster.status()[4]["alive"])
        cluster.member("remove", "4")
        page.wait("it is gone", "document.querySelectorAll('#picture circle.body').length === 3", 40)
        wait_until("status knows that it was removed", lambda: cluster.status().get(4, {"removed": True})["removed"])
        cluster.stop(4)
        wait_until("status shows three", lambda: sorted(cluster.status()) == [1, 2, 3])
        # A node that is not there makes no error in the console: only this page's own node is asked.
        assert not page.problems, page.problems


def put(address, key, value):
    """One gRPC call: a message of two fields behind a flag and its length, over HTTP/2, which Python has not."""
    message = b"".join(bytes([tag, len(field)]) + field for tag, field in ((10, key), (18, value)))
    frame = b"\0" + len(message).to_bytes(4, "big") + message
    command = ["curl", "-sS", "--http2-prior-knowledge", "-H", "content-type: application/grpc", "-H", "te: trailers", "--data-binary", "@-",
               "-o", os.devnull, "-D", "-", "http://%s/etcdserverpb.KV/Put" % address]
    told = subprocess.run(command, input=frame, capture_output=True, timeout=20, check=True).stdout
    assert b"grpc-status: 0" in told, told


def fill(cluster):
    """What the pages have to show; the clients stay."""
    client = KazooClient(hosts=",".join(cluster.hosts))
    client.start()
    client.ensure_path("/app")
    client.create("/app/" + BAD_NAME, BAD_DATA)
    client.create("/app/json", b'{"replicas": 3}')
    client.create("/app/secret", b"secret", acl=[make_digest_acl("bob", "pw", all=True)])
    client.create("/app/worker", b"", ephemeral=True)
    put(cluster.members()[1]["etcd"], b"app/" + BAD_NAME.encode(), BAD_DATA)
    others = [KazooClient(hosts=host) for host in cluster.hosts]
    for other in others:
        other.start()
        other.get("/app/json", watch=lambda _: None)
    return [client] + others


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--within-s", type=float, default=2.0, help="a killed leader shows within so many seconds")
    parser.add_argument("--cost", action="store_true", help="also measure what an open page costs, which takes a minute")
    args = parser.parse_args()
    record = Record()
    with QuorateCluster(args.quorate) as cluster, Browser() as browser:
        clients = fill(cluster)
        wait_until("the first figures", lambda: cluster.status())
        dashboard = Dashboard(cluster, browser, args.within_s)
        record.case("pages at desktop width, light", dashboard.pages, 1280, False)
        record.case("pages at phone width, dark", dashboard.pages, 390, True)
        record.case("the first page is for operators", dashboard.overview)
        record.case("traces and figures are read as they are meant", dashboard.modules)
        record.case("the keyboard's focus stays", dashboard.keyboard)
        record.case("pages have a strict policy, other sites are refused", dashboard.policy)
        record.case("what clients write stays text", dashboard.text_stays_text)
        record.case("keys are listed and read", dashboard.keys)
        record.case("a long list of keys is turned over", dashboard.many_keys)
        record.case("clients of all nodes and both services are listed", dashboard.clients)
        record.case("the way from the leader to each follower is told everywhere", dashboard.links)
        record.case("a page that is opened has its curves at once", dashboard.curves_at_once)
        record.case("what not everybody may read is not shown", dashboard.hidden)
        record.case("nothing is changed where that is not allowed", edits.nobody_may, cluster)
        record.case("znodes and keys are changed, and changes undone", edits.changes, args.quorate, browser)
        record.case("watches through all nodes are told", dashboard.watches)
        record.case("a page finds its node again, and what it missed", dashboard.page_finds_its_node_again)
        record.case("a page connects anew when its connection was lost on the way", dashboard.connection_lost_on_the_way)
        record.case("a killed leader shows in time", dashboard.leader_killed)
        record.case("a simulated run is played", dashboard.player, cluster.binary)
        for client in clients:
            client.stop()
            client.close()
        record.case("where passwords are needed keys are for admins", with_passwords, args.quorate, browser)
    for nodes in (3, 5) if args.cost else ():
        record.case("an open page of %d members costs little" % nodes, cost, args.quorate, nodes)
    record.case("members that come and go show", members_come_and_go, args.quorate)
    return record.close()


if __name__ == "__main__":
    sys.exit(main())
