"""Takes the picture of docs/running/jobs-cluster.md: the timeline of a sort with a killed worker.

    python -m tests.jobs.picture docs/pictures
"""

import sys
from pathlib import Path

from tests.dashboard.pictures import take
from tests.harness import Cluster, verdict
from tests.harness.browser import Browser

from .job import EAGER
from .paced import PacedSort, kill_for_a_second

if __name__ == "__main__":
    file = Path(sys.argv[1], "jobs.png")
    with verdict.judged(), Cluster(workers=6, hosts=False, config=EAGER, on_disk=True) as cluster:
        PacedSort(cluster, 72, 108).seconds(meanwhile=lambda _: kill_for_a_second(cluster[5], after_s=5))
        with Browser() as browser, browser.page() as page:
            page.log_in(cluster.admin, "jobs")
            page.wait("the timeline", "document.querySelector('#jobs-timeline a')")
            take(page, file)
