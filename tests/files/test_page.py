"""The dashboard's Files page, in a headless Chromium."""

import json

import pytest

from tests.harness import faults, tools
from tests.harness.browser import FAINT, Browser, Page

from .chunks import wait_for_replicas

ODD_NAME, MARKUP = "<b>é #1?%41&+", "</pre><b>not bold</b>"


def show_a_hundred_servers(page: Page) -> None:
    """Replaces the health report that the page fetches."""
    disk = {"capacity": 9, "free": 8, "full": False, "failed": False}
    servers = [{"node": n, "rack": f"r{n % 5}", "state": "dead" if n % 50 == 7 else "live", "chunks": 1, "used": 1, "disks": [disk]} for n in range(100)]
    reply = json.dumps(json.dumps({"Health": {"servers": servers}}))
    page.run(f"(real => {{ window.fetch = async (url, options) => url.includes('GETHEALTH') ? new Response({reply}) : real(url, options) }})(window.fetch)")


@pytest.mark.needs(tools.CHROMIUM)
@pytest.mark.slow
def test_the_page_shows_files_replicas_and_a_lost_chunkserver(cluster):
    with Browser() as browser, browser.page() as page, cluster.admin.webhdfs() as files:
        page.log_in(cluster.admin, "files")
        page.sees("#files-note", "No client has connected yet")
        wait_for_replicas(cluster)
        files.put(f"/data/{ODD_NAME}", MARKUP.encode())
        for number in range(1000):
            files.call("PUT", f"/data/{number}", "MKDIRS")
        page.click("#files-refresh")
        for text in ("data/", "Next page", ODD_NAME):
            page.click("#files-browser a", text)
        page.sees("#files-content", MARKUP)
        page.sees("#files-content", "n1, n2, n3")
        page.sees("#files-servers", "free")
        assert (page.run(FAINT), page.problems) == ([], [])

        page.run("location.hash = '#files/100%'")
        page.sees("#files-content", "File does not exist: /100%")
        faults.lasting(faults.cut, cluster[3])
        page.sees("#files-servers", "stale")
        page.sees("#files-note", "n3 does not answer")

        show_a_hundred_servers(page)
        page.sees("#files-attention", "2 of 100 chunkservers need attention")
        page.sees("#files-racks", "18 of 20")
        rows = "document.querySelectorAll('#files-servers tbody tr').length"
        assert page.run(rows) == 2
        page.click("#files-all")
        page.wait("all servers", f"{rows} === 100")
