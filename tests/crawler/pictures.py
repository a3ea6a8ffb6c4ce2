"""Takes the pictures of the search engine in docs/first-steps.md.

    python -m tests.crawler.pictures docs/pictures
"""

import sys
from pathlib import Path

from tests.harness import LocalCluster, verdict
from tests.harness.browser import Browser

from .search import PORT, SCRIPT, SERVICE_STATES, operator, rust_documentation

if __name__ == "__main__":
    folder = Path(sys.argv[1])
    with verdict.judged(), LocalCluster() as cluster, Browser() as browser:
        operator(cluster).shell(f"{SCRIPT} {rust_documentation()} --depth=1 --rate=0")
        with browser.page() as page:
            page.go(cluster.admin.url("admin"))
            cluster[3].kill()
            page.wait("degraded services", f"{SERVICE_STATES}.filter((it) => it === 'degraded').length === 7")
            page.screenshot(folder / "search-kill.png")
        with browser.page(900, 620) as page:
            page.go(f"http://127.0.0.1:{PORT}/?q=lock+thread")
            page.wait("results", "document.querySelector('cite')")
            page.screenshot(folder / "search.png")
