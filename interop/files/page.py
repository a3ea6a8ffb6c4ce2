#!/usr/bin/env python3
"""The dashboard's Files page, in a headless Chromium."""

import json

from file_cluster import FileNodes, run_cases

# isort: split
from browser import FAINT, Browser, Page

ODD_NAME, MARKUP = "<b>é #1?%41&+", "</pre><b>not bold</b>"


def expect(page: Page, place: str, text: str) -> None:
    page.wait(f"{text} in {place}", f"document.getElementById('files-{place}')?.innerText.includes({json.dumps(text)})", 60)


def follow(page: Page, text: str) -> None:
    link = f"[...document.querySelectorAll('#files-browser a')].find((link) => link.text === {json.dumps(text)})"
    page.wait(f"a link to {text}", link, 60)
    page.run(f"{link}.click()")


def show_a_hundred_servers(page: Page) -> None:
    """Replaces the health report that the page fetches."""
    disk = {"capacity": 9, "free": 8, "full": False, "failed": False}
    servers = [{"node": n, "rack": f"r{n % 5}", "state": "dead" if n % 50 == 7 else "live", "chunks": 1, "used": 1, "disks": [disk]} for n in range(100)]
    reply = json.dumps(json.dumps({"Health": {"servers": servers}}))
    page.run(f"(real => {{ window.fetch = async (url, options) => url.includes('GETHEALTH') ? new Response({reply}) : real(url, options) }})(window.fetch)")


def browsing(binary: str) -> None:
    """the page shows files, replicas and a lost chunkserver"""
    with FileNodes(binary) as nodes, Browser() as browser, browser.page() as page:
        nodes.start_all()
        page.go(f"http://{nodes.admin(1)}/#files")
        expect(page, "note", "No client has connected yet")
        nodes.wait_healthy()
        client = nodes.client()
        client.put(f"/data/{ODD_NAME}", MARKUP.encode())
        for number in range(1000):
            client.call("PUT", f"/data/{number}", "MKDIRS")
        page.run("document.getElementById('files-refresh').click()")

        for text in ("data/", "Next page", ODD_NAME):
            follow(page, text)
        expect(page, "content", MARKUP)
        expect(page, "content", "n1, n2, n3")
        expect(page, "servers", "free")
        assert (page.run(FAINT), page.problems) == ([], [])

        page.run("location.hash = '#files/100%'")
        expect(page, "content", "File does not exist: /100%")
        nodes.kill(3)
        expect(page, "servers", "stale")
        expect(page, "note", "n3 does not answer")

        show_a_hundred_servers(page)
        expect(page, "attention", "2 of 100 chunkservers need attention")
        expect(page, "racks", "18 of 20")
        rows = "document.querySelectorAll('#files-servers tbody tr').length"
        assert page.run(rows) == 2
        page.run("document.getElementById('files-all').click()")
        page.wait("all servers", f"{rows} === 100")


run_cases(__doc__, browsing)
