"""Edits of znodes and keys: the page shows what will change, keeps the input after a conflict, and can undo."""

import json

import pytest

from tests.harness import Cluster, LocalCluster, step, tools

from .pages import THREADS, allow_failed_requests, choose_znode, open_page, wait_for_texts

pytestmark = pytest.mark.needs(tools.CHROMIUM)
EDIT = {"Content-Type": "application/json", "X-Quorate-Edit": "1"}
LATE_VALUE = """(async () => {
  const [ask, late] = [window.fetch, {}];
  window.fetch = () => new Promise((resolve) => (late.answer = resolve));
  document.querySelector("#keys button").click();
  window.fetch = ask;
  document.querySelector("#keys-actions button").click();
  late.answer({ json: () => ({ keys: [] }) });
  await new Promise((resolve) => setTimeout(resolve));
  return document.getElementById("edit-name") !== null;
})()"""


@pytest.fixture(scope="module")
def shared():
    with Cluster(config=THREADS | {"dashboard_edits": "admins"}) as cluster:
        yield cluster


def press(page, place, button, notice=""):
    page.click(f"#{place} button", button)
    if notice:
        page.wait(notice, f"[...document.querySelectorAll('#{place} :is(.notice, .error)')].some((it) => it.textContent.includes({json.dumps(notice)}))")


def test_znodes_are_changed_and_changes_are_undone(shared, admin, page):
    def apply(button, notice, path="/settings"):
        press(page, "znode", button, notice)
        client.sync(path)
        return client.exists(path) and client.get(path)[0]

    with admin.zookeeper() as client:
        client.create("/settings", b'{"replicas": 3}')
        client.create("/raw", b"\x00\xff\r\n")
        open_page(page, "znodes", shared[2])
        choose_znode(page, "/settings")
        with step("another client is faster"):
            press(page, "znode", "Edit")
            page.type("#edit-text", '{"replicas": 5}')
            wait_for_texts(page, ".changes mark", "3", "5")
            client.set("/settings", b'{"replicas": 4}')
            assert apply("Save", "What you wrote is kept here") == b'{"replicas": 4}'
            allow_failed_requests(page)
            press(page, "znode", "Compare with the newest")
            wait_for_texts(page, ".changes mark", "4", "5")
            assert apply("Save", "Saved as version 2") == b'{"replicas": 5}'
            assert apply("Undo", "Undone") == b'{"replicas": 4}'
        with step("a child is created, deleted and restored"):
            child = "/settings/grüße"
            press(page, "znode", "New child")
            page.type("#edit-name", "grüße")
            page.type("#edit-text", "hello\n")
            page.run("window.draws = 0; new MutationObserver((all) => (draws += all.length)).observe(document.getElementById('znode'), { childList: true })")
            assert apply("Create", "Created", child) == b"hello\n"
            assert page.run("draws") == 1, "a second drawing would discard a form that was opened on the first"
            page.wait("its place in the tree", f"document.querySelector('#znode-tree [aria-selected=true]')?.path === '{child}'")
            press(page, "znode", "Delete")
            assert apply("Delete", "is deleted", child) is None
            assert apply("Undo", "Restored as a new", child) == b"hello\n"
        with step("binary data is edited in hexadecimal"):
            choose_znode(page, "/raw")
            press(page, "znode", "Edit")
            page.type("#edit-text", "00 fe 0d 0a")
            assert apply("Save", "Saved", "/raw") == b"\x00\xfe\r\n"


def test_keys_are_changed_and_changes_are_undone(admin, page):
    page.log_in(admin, "keys", 2)
    press(page, "keys-actions", "New key")
    page.type("#edit-name", "colour")
    page.type("#edit-text", "red")
    press(page, "key", "Create", "Created")
    wait_for_texts(page, "#keys button", "colour")
    press(page, "key", "Edit")
    page.type("#edit-text", "blue")
    press(page, "key", "Save", "Saved")
    press(page, "key", "Undo", "Undone")
    assert page.text("#key pre") == "red"
    press(page, "key", "Delete")
    press(page, "key", "Delete", "is deleted")
    press(page, "key", "Undo", "Restored as a new")
    wait_for_texts(page, "#keys button", "colour")
    assert page.run(LATE_VALUE), "a value that arrived late has replaced the form"


def create(cluster, headers):
    with cluster.admin.http() as connection:
        return connection.request("POST", "/dashboard/edits", {"act": "create_znode", "path": "/new", "data": ""}, headers)


def test_up_with_edit_takes_no_edit_from_another_site():
    with LocalCluster(1, flags="--edit") as cluster:
        for site in ({"Origin": "http://other.example"}, {"Origin": "null"}, {"Sec-Fetch-Site": "cross-site"}, {"Host": "other.example"}):
            assert create(cluster, EDIT | site).status == 403, site
        assert create(cluster, {"Content-Type": "text/plain"}).status == 403
        assert create(cluster, EDIT).json()["done"]
        assert create(cluster, EDIT).json()["moved"]


@pytest.mark.parametrize("kind", [Cluster, LocalCluster])
def test_editing_is_off_by_default(kind):
    with kind(1) as cluster:
        rights = cluster.admin.request("GET", "/dashboard/me").json()
        assert not rights["edits"] and not rights["sign_in"]
        assert create(cluster, EDIT).status == 403
