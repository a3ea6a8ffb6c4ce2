"""Jobs in a cluster whose upgrade to level 15 is held."""

import pytest

from tests.formats.frozen_cluster import CLUSTERS, thaw
from tests.harness import Cluster, eventually, tools, wait_until


@pytest.mark.needs(tools.GUESTS)
def test_the_options_of_level_15_wait_for_the_end_of_the_upgrade():
    with Cluster(0, hosts=False) as cluster:
        thaw(cluster, CLUSTERS / "bb37a84f", holds_level=True)
        eventually(lambda: cluster.quorate("mr list"))
        admin, table = cluster.admin, "quorate mr run sort --format csv --input ./table"
        admin.shell(r"printf 'name,n\nAnn,1\nTotal,1\n' > table")
        admin.fails(f"{table} --quoting none --output /quoted", "--quoting needs cluster level 15", code=64)
        assert "looks like a total" in admin.run(f"{table} --output /warned", 0).stderr
        eventually(lambda: cluster.quorate("upgrade --finish"))
        wait_until("the new level", lambda: all(node.status()["cluster_level"] >= 15 for node in cluster))
        admin.fails(f"{table} --output /failed", "line 3", "--accept total-row", code=1)
        admin.shell(f"{table} --quoting none --accept total-row --output /quoted")
