"""Znodes and keys changed on the dashboard, in a real browser, on real processes: what will change is shown, a version that has moved refuses
the change and keeps what was written, what was done is undone; and nobody changes anything who may not. `dashboard.py` runs it."""

import json
import sys
import urllib.error
import urllib.request
from pathlib import Path

from kazoo.client import KazooClient

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import QuorateCluster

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


class Editing:
    def __init__(self, cluster, page):
        self.page = page
        self.client = KazooClient(hosts=",".join(cluster.hosts))
        self.client.start()

    def held(self, path):
        """What a znode holds by now, whichever node the client is at; None if there is none."""
        self.client.sync(path)
        return self.client.get(path)[0] if self.client.exists(path) else None

    def click(self, place, text):
        button = "[...document.querySelectorAll('#%s button')].find((e) => e.textContent === '%s' && !e.disabled)" % (place, text)
        self.page.wait("a button `%s`" % text, "%s && (%s.click(), true)" % (button, button))

    def write(self, field, text):
        self.page.run("(() => { const e = document.getElementById('%s'); e.value = %s; e.dispatchEvent(new Event('input')); })()" % (field, json.dumps(text)))

    def says(self, place, text):
        messages = "[...document.querySelectorAll('#%s .notice, #%s .error')]" % (place, place)
        self.page.wait("`%s`" % text, "%s.some((e) => e.textContent.includes(%s))" % (messages, json.dumps(text)))

    def znode(self, path):
        self.page.run("location.hash = '#znodes'")
        self.page.wait("the tree", "document.querySelectorAll('#znode-tree [role=treeitem]').length > 1")
        self.page.run("document.getElementById('znode-path').value = '%s'; document.getElementById('znode-form').requestSubmit()" % path)
        self.page.wait("the znode " + path, "document.querySelector('#znode h2')?.textContent === '%s' && document.querySelector('#znode .actions button')" % path)

    def znodes(self):
        client = self.client
        client.create("/settings", b'{"replicas": 3}')
        self.znode("/settings")
        self.click("znode", "Edit")
        self.write("edit-text", '{"replicas": 5}')
        shown = self.page.run("[...document.querySelectorAll('.changes mark')].map((e) => e.textContent).join()")
        assert shown == "3,5", shown
        # Somebody is faster: nothing is done, and what was written stays.
        client.set("/settings", b'{"replicas": 4}')
        self.click("znode", "Save")
        self.says("znode", "What you wrote is kept here")
        assert self.held("/settings") == b'{"replicas": 4}'
        self.click("znode", "Compare with the newest")
        self.page.wait("the newest", "[...document.querySelectorAll('.changes mark')].map((e) => e.textContent).join() === '4,5'")
        self.click("znode", "Save")
        self.says("znode", "Saved as version 2")
        assert self.held("/settings") == b'{"replicas": 5}'
        self.click("znode", "Undo")
        self.says("znode", "Undone")
        assert self.held("/settings") == b'{"replicas": 4}'

        self.click("znode", "New child")
        self.write("edit-name", "grüße")
        self.write("edit-text", "hello\n")
        self.page.run("window.draws = 0; new MutationObserver((all) => (draws += all.length)).observe(document.getElementById('znode'), { childList: true })")
        self.click("znode", "Create")
        self.says("znode", "Created")
        assert self.page.run("draws") == 1, "a second drawing would discard a form that was opened on the first"
        assert self.held("/settings/grüße") == b"hello\n"
        self.page.wait("its place in the tree", "document.querySelector('#znode-tree [aria-selected=true]')?.path === '/settings/grüße'")
        self.click("znode", "Delete")
        self.click("znode", "Delete")
        self.says("znode", "is deleted")
        assert self.held("/settings/grüße") is None
        self.click("znode", "Undo")
        self.says("znode", "Restored as a new")
        assert self.held("/settings/grüße") == b"hello\n"

        # Bytes that are no text come back as they were, but for the one that was changed.
        client.create("/raw", b"\x00\xff\r\n")
        self.znode("/raw")
        self.click("znode", "Edit")
        self.write("edit-text", "00 fe 0d 0a")
        self.click("znode", "Save")
        self.says("znode", "Saved")
        assert self.held("/raw") == b"\x00\xfe\r\n"
        assert not self.page.problems, self.page.problems

    def keys(self):
        self.page.run("location.hash = '#keys'")
        self.click("keys-actions", "New key")
        self.write("edit-name", "colour")
        self.write("edit-text", "red")
        self.click("key", "Create")
        self.says("key", "Created")
        self.page.wait("the key in the list", "document.querySelector('#keys button')?.textContent === 'colour'")
        self.click("key", "Edit")
        self.write("edit-text", "blue")
        self.click("key", "Save")
        self.says("key", "Saved")
        self.click("key", "Undo")
        self.says("key", "Undone")
        assert self.page.run("document.querySelector('#key pre').textContent") == "red"
        self.click("key", "Delete")
        self.click("key", "Delete")
        self.says("key", "is deleted")
        self.click("key", "Undo")
        self.says("key", "Restored as a new")
        assert not self.page.problems, self.page.problems

    def late_value(self):
        """A value that arrives after the user has opened a form does not replace the form."""
        self.page.wait("the key in the list", "document.querySelector('#keys button')?.textContent === 'colour'")
        assert self.page.run(LATE_VALUE), "the form is gone"


def refused(url, body, headers, code):
    request = urllib.request.Request(url + "dashboard/edits", json.dumps(body).encode(), headers)
    try:
        with urllib.request.urlopen(request, timeout=10) as answer:
            raise AssertionError("%s was let through: %s" % (headers, answer.read()))
    except urllib.error.HTTPError as error:
        assert error.code == code, "%s: %d, not %d" % (headers, error.code, code)


def changes(binary, browser):
    """With `quorate up --edit`."""
    with QuorateCluster(binary, more=["--edit"]) as cluster, browser.page() as page:
        url = "http://%s/" % cluster.members()[2]["admin"]
        page.go(url)
        page.wait("the page", "document.querySelector('#nodes .pill')")
        editing = Editing(cluster, page)
        editing.znodes()
        editing.keys()
        editing.late_value()
        create = {"act": "create_znode", "path": "/forged", "data": ""}
        for site in ({"Origin": "http://evil.example"}, {"Origin": "null"}, {"Sec-Fetch-Site": "cross-site"}, {"Host": "evil.example"}):
            refused(url, create, {**EDIT, **site}, 403)
        refused(url, create, {"Content-Type": "text/plain"}, 403)
        # Not for want of anything else: this one comes as far as the tree.
        request = urllib.request.Request(url + "dashboard/edits", json.dumps({**create, "path": "/settings"}).encode(), EDIT)
        with urllib.request.urlopen(request, timeout=10) as answer:
            assert json.load(answer)["moved"]
        assert editing.held("/forged") is None
        editing.client.stop()
        editing.client.close()


def nobody_may(cluster):
    """As it is without a word about it in the configuration."""
    url = "http://%s/" % cluster.members()[1]["admin"]
    with urllib.request.urlopen(url + "dashboard/me", timeout=5) as answer:
        rights = json.load(answer)
    assert not rights["edits"] and not rights["sign_in"], rights
    refused(url, {"act": "create_znode", "path": "/forged", "data": ""}, EDIT, 403)
