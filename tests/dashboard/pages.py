"""Opens the dashboard's pages, and checks what holds for all of them."""

import json
import time

from tests.harness import Node, faults
from tests.harness.browser import FAINT, Page

MARKUP = "<img src=x onerror=window.bad=1>"
# Small machines have no connection threads by default.
THREADS = {"connection_threads": 2}
# What each page shows once it has the data of three voters.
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
ROLES = "[...document.querySelectorAll('#picture .role')].map((it) => it.textContent).sort().join()"
NAMELESS = """[...document.querySelectorAll('button, a, input, [role=img]')]
    .filter((it) => !(it.textContent.trim() || it.getAttribute('aria-label') || it.labels?.length)).map((it) => it.outerHTML)"""


def open_page(page: Page, name: str, node: Node) -> None:
    page.log_in(node.cluster.admin, name, node)
    page.wait(f"the page {name}", PAGES[name])


def turn_to(page: Page, name: str) -> None:
    page.run(f"location.hash = '{name}'")
    page.wait(f"the page {name}", f"!document.getElementById('page-{name}').hidden && {PAGES[name]}")


def wait_for_texts(page: Page, selector: str, *texts: str) -> None:
    """Waits until the matching elements have exactly these texts."""
    shown = f"[...document.querySelectorAll({json.dumps(selector)})].map((it) => it.textContent).join()"
    page.wait(f"{texts} in {selector}", f"{shown} === {json.dumps(','.join(texts))}")


def choose_znode(page: Page, path: str) -> None:
    page.submit("#znode-path", path)
    page.wait(path, f"document.querySelector('#znode h2')?.textContent === {json.dumps(path)}")


def check_layout(page: Page) -> None:
    """The page fits its window, every control has a name, and all text can be read."""
    overflow, nameless, faint = map(page.run, ("document.documentElement.scrollWidth - innerWidth", NAMELESS, FAINT))
    assert overflow <= 0 and not nameless and not faint, (page.run("location.hash"), overflow, nameless, faint)


def allow_failed_requests(page: Page) -> None:
    """Chromium reports each refused or unanswered request as an error. This forgets those so far."""
    page.problems[:] = [it for it in page.problems if "Failed to load resource" not in it]


def check_outage(page: Page, node: Node, fault: faults.Fault) -> None:
    """While its node is away, the page links to the others. Afterwards, it fetches the figures that it has missed of nodes 1 and 2."""
    open_page(page, "raft", node)
    with fault(node):
        page.wait("the warning", "!document.getElementById('trouble').hidden")
        wait_for_texts(page, "#trouble a", "n1", "n2")
        page.run("document.querySelector('#trouble a').focus()")
        time.sleep(6)  # A gap of five seconds would break a curve.
        assert page.run("document.activeElement.closest('#trouble') !== null"), "the link has lost the focus"
    page.wait("the node's return", "document.getElementById('trouble').hidden && !document.querySelector('#picture .gone')")
    turn_to(page, "figures")
    curves = "[0, 1].map((i) => document.querySelectorAll('#plot-memory .curve')[i]?.getAttribute('d') ?? '')"
    page.wait("unbroken curves", f"{curves}.every((it) => it.split('M').length === 2 && it.split('L').length > 3)")
    allow_failed_requests(page)
