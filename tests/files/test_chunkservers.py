"""Chunkservers on workers, which keep no namespace and ask the voters; racks, drains and removals."""

import random
from urllib.parse import urlsplit

import pytest

from tests.harness import MIB, Cluster, eventually, expect_error, faults, step, wait_until

from .chunks import chunk_files, live_servers, servers, store_only_on_workers, wait_for_replicas


@pytest.mark.parametrize("fault", [faults.cut, pytest.param(faults.killed, marks=pytest.mark.long)])
@pytest.mark.slow
def test_workers_serve_files_while_a_voter_and_then_a_rack_are_lost(fault):
    config = {"files.chunk_bytes": MIB, "files.dead_after_ms": 5000, "files.reserve_bytes": 0}
    with Cluster(workers=6, config=config, prepare=lambda node: node.configure({"rack": f"r{node.id % 3}"})) as cluster:
        ann, data = cluster.add_user("ann", "files:/ann"), random.randbytes(12 * MIB)
        wait_for_replicas(cluster)
        ann.webhdfs(4).put("/ann/large", data)
        ann.webhdfs(4).put("/ann/log", b"")
        assert all(ann.webhdfs(node).get("/ann/large") == data for node in (1, 5, 9))

        def append(numbers):
            for number in numbers:
                ann.webhdfs(4).call("POST", "/ann/log", "APPEND", bytes([number]))
                assert ann.webhdfs(5 + number % 5).get("/ann/log") == bytes(range(number + 1))

        with step("a voter redirects a client with a certificate to a worker"):
            reader = ann.but(token="")
            url = urlsplit(reader.webhdfs(1).request("GET", "/webhdfs/v1/ann/large?op=OPEN").headers["Location"])
            assert url.netloc in [node.address("webhdfs") for node in cluster.workers]
            assert reader.webhdfs(url.netloc).request("GET", f"{url.path}?{url.query}").body == data
        append(range(10))
        with step("the leading master fails"), fault(cluster.leader("files")):
            append(range(10, 20))
        wait_for_replicas(cluster)
        with step("a rack fails"):
            for node in (2, 5, 8):
                faults.lasting(fault, cluster[node])
            assert ann.webhdfs(4).get("/ann/large") == data
            wait_for_replicas(cluster)
        with step("a drained worker empties"):
            assert cluster.admin.but(variables={"QUORATE_FILES": ann.url("webhdfs", 6)}).json("fs drain 4")["state"] == "drained"
            wait_until("an empty directory", lambda: not chunk_files(cluster[4]))
            assert ann.webhdfs(4).get("/ann/large") == data


def test_writes_are_reported_as_refused_while_a_chunkserver_has_not_come_back_after_a_restart():
    def refused():
        return cluster[1].metrics().get('quorate_writes_refused{service="files"}')

    with Cluster(voters=1, workers=2, prepare=store_only_on_workers, config={"files.min_replicas": 2}) as cluster:
        wait_for_replicas(cluster)
        cluster.admin.webhdfs().put("/before", b"data")
        assert refused() == 0
        cluster.kill()
        cluster.start(cluster[1], cluster[2])
        # After a minute, the chunkserver would count as dead.
        wait_until("a report of refused writes", lambda: refused() == 1, 40)
        cluster.start()
        wait_until("its end", lambda: refused() == 0)
        cluster.admin.webhdfs().put("/after", b"data")


@pytest.mark.slow
def test_a_member_with_the_only_replica_of_a_chunk_must_be_drained_before_it_is_removed_or_lost():
    with Cluster(voters=5) as cluster:
        admin, holder, other, data = cluster.admin, cluster[4], cluster[5], random.randbytes(MIB)
        wait_for_replicas(cluster)
        admin.webhdfs(holder).put("/only-copy", data, replication=1)
        admin.webhdfs(other).put("/three-copies", data)
        wait_until("reports of all replicas", lambda: sum(it["chunks"] for it in servers(cluster).values()) == 4)
        admin.fails(f"quorate member remove {holder.id}", "last replica of some files", f"quorate node drain {holder.id}", code=1)
        with step("a drained node can be lost"):
            admin.quorate(f"fs drain {other.id} --no-wait")
            assert admin.json(f"fs drain {other.id}")["state"] == "drained"
            with faults.cut(other):
                eventually(lambda: admin.quorate("fs health"))
                assert "fully replicated" in admin.quorate("fs fsck --read")
            admin.quorate(f"fs drain {other.id} --cancel")
            wait_for_replicas(cluster)
            cluster.wait_until_healthy()
        with step("a member whose chunks have other replicas needs no drain"):
            admin.webhdfs(other).put("/three-copies", data)
            wait_until("reports of the new replicas", lambda: len(admin.json("fs stat /three-copies")[0]["blocks"][0]["nodes"]) == 3)
            expect_error("n=[45].*this node was removed from the cluster")
            admin.quorate(f"member remove {other.id}")
            wait_until("the exclusion of a removed member that still runs", lambda: other.id not in live_servers(cluster))
            cluster.forget(other)
        assert admin.json(f"fs drain {holder.id}")["state"] == "drained"
        admin.quorate(f"member remove {holder.id}")
        cluster.forget(holder)
        assert admin.webhdfs().get("/only-copy") == data


@pytest.mark.slow
def test_a_dead_node_with_the_only_replica_of_a_chunk_is_removed_only_by_force():
    with Cluster(1, 2, prepare=store_only_on_workers) as cluster:
        admin, (master, holder, other) = cluster.admin, cluster
        wait_for_replicas(cluster)
        admin.webhdfs(holder).put("/only-copy", random.randbytes(MIB), replication=1)
        admin.webhdfs(other).put("/two-copies", random.randbytes(MIB), replication=2)
        wait_until("reports of all replicas", lambda: sum(it["chunks"] for it in servers(cluster).values()) == 3)
        cluster.forget(holder)
        remove, causes = f"quorate node remove {holder.id}", ("last replica of some files", f"quorate node remove {holder.id} --force")
        eventually(lambda: admin.fails(remove, *causes, code=1))
        with step("a new host does not take its place either"):
            admin.fails(f"quorate join {cluster.invite()} --replace {holder.id} --dir new --advertise 10.77.0.200 --no-start", *causes)
        with step("a master that has never had its report refuses too"):
            master.restart()
            eventually(lambda: admin.fails(remove, *causes, code=1))
        with step("a dead node needs no flag if its chunks have other replicas"):
            cluster.nodes.append(cluster.former_nodes.pop())
            holder.start()
            wait_for_replicas(cluster)
            cluster.forget(other)
            eventually(lambda: cluster.quorate(f"node remove {other.id}"))
        cluster.forget(holder)
        assert "is removed" in admin.shell(f"{remove} --force")
