"""What the pages show of a cluster, also while a host fails."""

import contextlib
import json
import re
import time

import pytest
from kazoo.security import make_digest_acl

from tests.harness import Cluster, b64, faults, tools, wait_until

from .expressions import EXPRESSIONS, TRACE
from .pages import MARKUP, PAGES, THREADS, check_layout, check_outage, choose_znode, open_page, turn_to, wait_for_texts
from .player import play

pytestmark = [pytest.mark.first, pytest.mark.needs(tools.CHROMIUM)]
SCRIPT = "</pre><script>window.bad=1</script>"


@pytest.fixture(scope="module")
def shared():
    with Cluster(config=THREADS) as cluster, cluster.admin.zookeeper() as client:
        client.create(f"/app/{MARKUP}", SCRIPT.encode(), makepath=True)
        client.create("/app/secret", b"secret", acl=[make_digest_acl("bob", "pw", all=True)])
        client.create("/app/worker", ephemeral=True)
        cluster.quorate(f"kv put 'app/{MARKUP}' '{SCRIPT}'")
        yield cluster


@contextlib.contextmanager
def watching(node, key):
    with node.cluster.admin.spawn(f"quorate kv --tls --servers {node.address('etcd')} watch {key}") as watch:
        try:
            yield
        finally:
            watch.kill()


@pytest.mark.parametrize(("width", "dark"), [(1280, False), (390, True)])
def test_every_page_fits_and_can_be_read(shared, browser, width, dark):
    with browser.page(width, dark=dark) as page:
        open_page(page, "cluster", shared[2])
        for name in PAGES:
            # One round loads each page by its address, and the other turns to it.
            if not dark:
                page.go(f"{shared.admin.url('admin', 2)}/?{name}#{name}")
            turn_to(page, name)
            check_layout(page)
        assert not page.problems


def test_the_first_page_is_for_operators(shared, page):
    open_page(page, "cluster", shared[1])
    page.sees("#headline", "Nothing needs attention.")
    text = page.text("main")
    assert re.search(r"Znodes: [1-9].*Keys: [1-9]", text, re.DOTALL) and not re.search("coordination|matchIndex", text)
    assert all(shared.addresses(service) in text for service in ("zookeeper", "etcd", "redis", "webhdfs")), text
    policy = shared.admin.request("GET", "/").headers["Content-Security-Policy"]
    assert "default-src 'none'" in policy and "unsafe" not in policy


def test_the_modules_compute_what_they_should(admin, page):
    page.log_in(admin)
    for name, file in {"traces": "trace.js", "edits": "edits.js?unused", **{it: f"{it}.js" for it in ("figures", "news", "services", "events", "logs")}}.items():
        page.run(f"import('/dashboard/{file}').then((it) => {{ window.{name} = it; }})")
    page.run(f"void (window.trace = traces.readRuns({json.dumps(TRACE)}.map((it) => JSON.stringify(it)).join('\\n'))[0])")
    for expression, value in EXPRESSIONS:
        assert page.run(expression) == value, expression


def test_a_follower_shows_the_round_trips_and_keeps_the_focus(shared, page):
    open_page(page, "raft", shared.others(shared.leader())[0])
    page.wait("both round trips", "[...document.querySelectorAll('#picture .label text')].map((it) => /\\d\u2009[µm]s/.test(it.textContent)).join() === 'true,true'")
    page.run("window.drawn = document.querySelector('#picture svg'); window.reached = document.querySelectorAll('#picture .segments button')[1]; reached.focus()")
    page.wait("another picture", "document.querySelector('#picture svg') !== drawn")
    assert page.run("document.activeElement === reached")
    page.run("reached.click()")
    page.wait("the other group", "reached.ariaPressed === 'true' && document.querySelector('#groups .group').id === 'group-' + reached.value")


def test_what_clients_write_stays_text(shared, page):
    open_page(page, "znodes", shared[3])
    choose_znode(page, f"/app/{MARKUP}")
    page.sees("#znode pre", SCRIPT)
    turn_to(page, "keys")
    page.submit("#keys-prefix", "app/")
    page.click("#keys button", f"app/{MARKUP}")
    wait_for_texts(page, "#key pre", SCRIPT)
    assert page.run("!window.bad && !document.querySelector('main img, main script')")


def test_a_long_list_of_keys_has_pages(shared, admin, page):
    keys = [f"many/{number:03}" for number in range(120)]
    admin.etcd(2).call("kv/txn", success=[{"requestPut": {"key": b64(key), "value": b64("x")}} for key in keys])
    open_page(page, "keys", shared[2])
    page.submit("#keys-prefix", "many/")
    for button, start, end in ((None, 0, 100), ("#keys-on", 100, 120), ("#keys-back", 0, 100)):
        if button:
            page.click(button)
        wait_for_texts(page, "#keys button", *keys[start:end])
        wait_for_texts(page, "#keys-place", f"{start + 1} to {end} of 120")
        assert page.run("document.getElementById('keys-on').disabled") == (end == 120)
    assert "future" in admin.request("GET", "/dashboard/keys/999/").json()["error"]


def test_the_clients_of_all_nodes_are_listed(shared, admin, page):
    rows = "[...document.querySelectorAll('#clients tbody tr')].map((row) => [...row.cells].map((cell) => cell.textContent))"
    with contextlib.ExitStack() as clients, watching(shared[2], "x"):
        for node in shared:
            clients.enter_context(admin.zookeeper(node))
            clients.enter_context(admin.etcd(node)).get("x")
        open_page(page, "clients", shared[1])
        for node in shared:
            page.wait(f"the clients of {node}", f"['ZooKeeper', 'etcd'].every((it) => {rows}.some((row) => row[1] === '{node}' && row[2] === it))")
        page.wait("the load by user", "[...document.querySelectorAll('#usage tbody tr')].some((row) => row.textContent.startsWith('adminzookeeper'))")
        page.wait("the watcher", f"{rows}.some((row) => row[1] === 'n2' && row.includes('1 stream'))")


def test_a_protected_znode_is_hidden(admin):
    assert admin.request("GET", "/dashboard/znodes/app/secret").json() == {"path": "/app/secret", "hidden": True}
    assert admin.request("GET", "/dashboard/watches/znodes/app/secret").json()["nodes"] == {id: {"hidden": True} for id in "123"}
    assert admin.request("GET", "/dashboard/znodes/app/worker").json()["holder"]["server"] in (1, 2, 3)


def test_a_new_page_has_its_curves_at_once(shared, page):
    wait_until("some figures of each node", lambda: all(node.status()["uptime_ms"] > 15_000 for node in shared))
    open_page(page, "figures", shared[1])
    # A point comes every two seconds, so the page cannot have collected these itself.
    assert page.run("document.querySelector('#plot-memory .curve').getAttribute('d').split('L').length") > 4


@pytest.mark.slow
def test_a_page_finds_its_silent_node_again(shared, page):
    check_outage(page, shared[3], faults.cut)


def test_watches_are_listed_from_all_nodes_that_answer(shared, admin, page):
    def watches_at(node):
        return admin.request("GET", "/dashboard/watches/keys/seen/", at=asked).json()["nodes"].get(str(node.id))

    def check(note):
        open_page(page, "znodes", asked)
        choose_znode(page, "/app")
        wait_for_texts(page, "#znode .facts dd:last-child", f"children by {client.client_id[0]:#x} at {leader}{note}")
        turn_to(page, "keys")
        page.submit("#keys-prefix", "seen/")
        wait_for_texts(page, "#watched tbody td", "seen/key", str(leader), "1")
        wait_for_texts(page, "#watched-note", f"1 set{note}")

    leader = shared.leader()
    asked, silent = shared.others(leader)
    with admin.zookeeper(leader) as client, watching(leader, "seen/key"):
        client.get_children("/app", watch=lambda _: None)
        wait_until("the watch, and an answer from each node", lambda: all(map(watches_at, shared)) and watches_at(leader)["total"] == 1)
        assert watches_at(asked) == {"watches": [], "total": 0}
        check("")
        with faults.frozen(silent):
            check(f"; {silent} did not answer")
        wait_until("its answer", lambda: watches_at(silent))


@pytest.mark.parametrize(("fault", "limit_s"), [(faults.cut, None), (faults.killed, None), pytest.param(faults.killed, 2, marks=pytest.mark.timed)])
def test_a_failed_leader_is_shown(shared, page, fault, limit_s):
    shared.wait_until_healthy()
    leader = shared.leader()
    open_page(page, "raft", shared.others(leader)[0])
    with fault(leader):
        began = time.monotonic()
        wait_for_texts(page, "#picture .gone .name", str(leader))
        page.wait("the new leader", "document.querySelector('#picture .leader .name')")
        assert not limit_s or time.monotonic() - began <= limit_s
    page.wait("the node's return", "!document.querySelector('#picture .gone')")


def test_without_a_majority_no_node_is_said_to_serve(shared, page):
    open_page(page, "cluster", shared[1])
    page.sees("#troubles [data-finding=backup_old] a[href='#backups']", "Backups")
    with faults.killed(shared[2], shared[3]):
        wait_for_texts(page, "#nodes .pill", "no majority", "down", "down")
        page.sees("#troubles [data-finding=node_down]", "do not answer. Start them")
        text = page.text("#page-cluster")
        assert "“quorate recover --help”" in text and "`" not in text and "Only 0" not in text
    shared.wait_until_healthy()


def test_a_simulated_run_is_played(admin, browser, page, tmp_path):
    admin.shell("quorate sim raft --seed 5 --trace storm.jsonl --html storm.html; quorate trace storm.jsonl --html again.html")
    assert (tmp_path / "again.html").stat().st_size > (tmp_path / "storm.jsonl").stat().st_size
    page.go(f"file://{tmp_path}/storm.html")
    play(page)
    with browser.page(390, 844, dark=True) as served:
        served.log_in(admin)
        served.go(f"{admin.url('admin')}/dashboard/player")
        served.wait("the player", "document.querySelector('#back a')")
        served.choose_files("#file", tmp_path / "storm.jsonl")
        play(served)
