"""What only a set-up by hand has: a page without TLS or a session, members that are added before they start, and viewers without a login."""

import contextlib
import select
import socketserver

import pytest

from tests.harness import ManualCluster, background, faults, tools, wait_until

from .pages import PAGES, ROLES, THREADS, check_outage, open_page

pytestmark = pytest.mark.needs(tools.CHROMIUM)


@pytest.fixture(scope="module")
def shared():
    with ManualCluster(config=THREADS | {"zookeeper.reconfig_enabled": True}) as cluster:
        yield cluster


def test_another_sites_name_is_refused(admin):
    with admin.http() as connection:
        assert connection.request("GET", "/dashboard/znodes/", headers={"Host": "other.example"}).status == 403


def test_a_page_outlasts_a_restart_of_its_node(shared, page):
    check_outage(page, shared[3], faults.killed)


def test_a_page_replaces_a_stream_that_has_gone_silent(admin, page):
    streams, silenced = [], []

    def relay(client, *_):
        with admin.socket("admin") as node, contextlib.suppress(ConnectionError):
            while data := (sender := select.select([client, node], [], [])[0][0]).recv(1 << 16):
                if b"GET /dashboard/stream" in data:
                    streams.append(client)
                if client not in silenced:
                    (node if sender is client else client).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), relay) as server:
        server.daemon_threads = True
        background(server.serve_forever)
        try:
            page.go(f"http://127.0.0.1:{server.server_address[1]}/#raft")
            page.wait("the picture", PAGES["raft"])
            silenced += streams
            wait_until("a new stream", lambda: len(streams) > len(silenced))
            page.run("void (window.drawn = document.querySelector('#picture svg'))")
            page.wait("another picture", "document.querySelector('#picture svg') !== drawn && document.getElementById('trouble').hidden")
            page.go("about:blank")
        finally:
            server.shutdown()


def test_members_that_come_and_go_are_shown(shared, admin, page):
    def status():
        return {it["id"]: it for it in shared.status()["nodes"]}

    open_page(page, "raft", shared[1])
    page.wait("three members", f"{ROLES} === 'follower,follower,leader'")
    new = shared.new_node(4)
    admin.quorate(f"member add {new.address('member')}")
    page.wait("a member that has not started", f"{ROLES}.includes('not started')")
    assert not status()[4]["alive"]
    shared.format(new, join=True)
    new.start()
    page.wait("four members", f"{ROLES} === 'follower,follower,follower,leader'")
    wait_until("its start in the status", lambda: status()[4]["alive"])
    admin.quorate("member remove 4")
    page.wait("three members again", PAGES["raft"])
    wait_until("its removal in the status", lambda: status().get(4, {"removed": True})["removed"])
    shared.forget(new)
    wait_until("a status without it", lambda: sorted(status()) == [1, 2, 3])


def test_under_etcd_authentication_only_administrators_see_keys(admin, page, tmp_path):
    token = admin.quorate("token --role admin --name ann --file tokens").strip()
    with ManualCluster(1, config={"admin_access.tokens": tmp_path / "tokens", "admin_access.anyone_may_look": True}) as cluster, cluster.admin.etcd() as etcd:
        etcd.put("hidden", "x")
        etcd.call("auth/user/add", name="root", password="pw")
        etcd.call("auth/role/add", name="root")
        etcd.call("auth/user/grant", user="root", role="root")
        etcd.call("auth/enable")
        assert [it["key"] for it in cluster.admin.but(token=token).request("GET", "/dashboard/keys/0/").json()["keys"]] == ["hidden"]
        page.log_in(cluster.admin, "keys")
        page.sees("#keys-note:has(a[href='/dashboard/sign-in'])", "etcd authentication is on")
        page.sees("#page-keys", "hidden", False)
        page.go("about:blank")
