"""Operates the page of `quorate up --playground`."""

import re
from typing import Any

from tests.harness import LocalCluster, Node, Reply, wait_until
from tests.harness.browser import Page
from tests.harness.http import Http

COUNT = r"Number(/^linearizable so far: ([\d,]+) operations$/.exec(document.getElementById('answer').textContent)?.[1].replaceAll(',', '') ?? 0)"
KEY_HEADER, KILL = "X-Quorate-Playground", "Kill \u22129"


class Playground:
    def __init__(self, cluster: LocalCluster, page: Page) -> None:
        self.cluster, self.page = cluster, page
        self.address, self.key = wait_until("its address", lambda: re.findall(r"Playground: http://(\S+)/#(\w+)", cluster.log.read()))[-1]
        page.go(f"http://{self.address}/#{self.key}")
        page.wait("the picture", "document.querySelectorAll('#handles .node').length === 3 && document.querySelector('#picture .crown')")

    def ask(self, path: str, body: dict[str, Any] | None = None, key: str = "", **headers: str) -> Reply:
        with Http(self.address) as connection:
            return connection.request("POST" if body else "GET", path, body, {KEY_HEADER: key or self.key, **headers})

    def tally(self) -> Any:
        return self.ask("/state").json()["tally"]

    def leader(self) -> Node:
        """The newest one, if an older one has not noticed yet."""
        return self.cluster[int(self.page.wait("a leader", "document.querySelector('#picture :has(> .crown) .name')?.textContent")[1:])]

    def press(self, button: str, *nodes: Node) -> None:
        """First selects a node, or the link between two."""
        if nodes:
            self.page.click("#handle-" + "-".join(sorted(str(node.id) for node in nodes)))
        self.page.click("#acts button", button)

    def wait_for_role(self, node: Node, role: str) -> None:
        name = f"[...document.querySelectorAll('#picture .name')].find((it) => it.textContent === '{node}')"
        self.page.wait(f"{node} as {role}", f"{name}.parentNode.querySelector('.role').textContent === '{role}'")

    def wait_for_cut_links(self, count: int) -> None:
        self.page.wait(f"{count} cut links", f"document.querySelectorAll('#picture .wire.cut').length === {count}")

    def wait_for_progress(self) -> None:
        self.page.wait("more linearizable operations", f"{COUNT} > {self.page.run(COUNT) + 50}")
        assert not self.page.problems, self.page.problems
