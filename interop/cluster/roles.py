"""Nodes come and go: a worker is promoted and demoted, drained and removed, and replaces a dead voter, which returns as a worker.

    roles.py --quorate target/release/quorate

Three voters and three workers run throughout, with a file and a znode that must stay readable. At the end the majority is lost, and the
other nodes join the recovered cluster with their chunks. Ends with `N passed, M failed`.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.request import urlopen

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import QuorateCluster, Record, ruok, wait_until

CONTENT = os.urandom(100_000)


def quorate(cluster, *words, expect=0):
    done = subprocess.run([cluster.binary, *map(str, words)], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == expect, f"{words}: {done.returncode}: {done.stdout}{done.stderr}"
    return done.stdout + done.stderr


def node(cluster, *words, expect=0):
    return quorate(cluster, "node", *words, "--dir", cluster.data, expect=expect)


def member(cluster, *words, expect=0):
    return quorate(cluster, "member", "--servers", cluster.members()[1]["etcd"], *words, expect=expect)


def get(cluster, i, path):
    """Asks an admin port. The answer is empty while the node restarts."""
    try:
        with urlopen("http://" + cluster.members()[i]["admin"] + path, timeout=5) as answer:
            return json.load(answer)
    except OSError:
        return {}


def directory(cluster, i):
    return Path(cluster.data, f"n{i}")


def voters(cluster):
    """The voters, if every group on node 1 has the same ones and no learner."""
    groups = get(cluster, 1, "/status").get("groups", [])
    found = {(tuple(group["voters"]), tuple(group["learners"])) for group in groups}
    return list(found.pop()[0]) if len(found) == 1 and not groups[0]["learners"] else None


def becomes(cluster, i, role):
    def has_role():
        status = get(cluster, i, "/status")
        is_connected = status.get("links") if role == "worker" else status.get("serving")
        return status.get("node_role") == role == cluster.members()[i]["role"] and is_connected
    wait_until(f"node {i} as a {role}", has_role, 60)
    assert get(cluster, i, "/status")["pid"] == cluster.pid(i)
    if role == "worker":
        home = json.loads((directory(cluster, i) / "identity.json").read_text()).get("home", "")
        assert not list((directory(cluster, i) / home / "log").iterdir()), "a worker has a log"


def fs(cluster, *words):
    return quorate(cluster, "fs", "--servers", cluster.members()[1]["webhdfs"], *words)


def has_data(cluster, i):
    """Checks the file, and the znode on member i."""
    assert "kept" in quorate(cluster, "zk", "--servers", cluster.host(i), "get", "/znode")
    with tempfile.TemporaryDirectory() as place:
        fs(cluster, "get", "/file", Path(place, "file"))
        assert Path(place, "file").read_bytes() == CONTENT


def write(cluster):
    quorate(cluster, "zk", "--servers", cluster.host(1), "create", "/znode", "kept")
    Path(cluster.place, "file").write_bytes(CONTENT)
    fs(cluster, "put", Path(cluster.place, "file"), "/file")
    assert [json.loads(line)["id"] for line in member(cluster, "list", "--json").splitlines()] == [1, 2, 3]
    assert "a worker has this id or address" in member(cluster, "add", cluster.members()[4]["member"], expect=1)


def promote_and_demote(cluster):
    pid = cluster.pid(4)
    assert cluster.members()[4]["etcd"] in member(cluster, "promote", 4)
    becomes(cluster, 4, "voter")
    wait_until("four voters", lambda: voters(cluster) == [1, 2, 3, 4])
    assert cluster.host(4) in quorate(cluster, "zk", "--servers", cluster.host(1), "get", "/zookeeper/config")
    has_data(cluster, 4)
    with QuorateCluster(cluster.binary, nodes=1) as other:
        assert "names another cluster" in member(other, "demote", 2, "--dir", cluster.data, expect=64)
    member(cluster, "demote", 2, "--admin", cluster.members()[5]["admin"])
    becomes(cluster, 2, "worker")
    assert (voters(cluster), cluster.pid(4), ruok(cluster.host(2))) == ([1, 3, 4], pid, False)


def drain_a_voter(cluster):
    def leaders():
        return {group["leader"] for group in get(cluster, 1, "/status")["groups"]}
    node(cluster, "lead", "--id", 3)
    wait_until("node 3 leading", lambda: 3 in leaders())
    node(cluster, "drain", 3, "--no-wait")
    wait_until("other leaders", lambda: not leaders() & {3, None})
    assert "is draining" in node(cluster, "lead", "--id", 3, expect=1)
    assert "is not draining" in node(cluster, "drain", "--id", 3, "--cancel")


def drain_and_remove(cluster):
    assert "no such node" in node(cluster, "drain", 9, expect=1)
    assert "is not drained" in node(cluster, "remove", 6, expect=1)
    assert "can go" in quorate(cluster, "node", "drain", 6, "--admin", cluster.members()[6]["admin"])
    assert "is removed" in node(cluster, "remove", 6)
    wait_until("the refusal of node 6", lambda: "was removed" in str(get(cluster, 6, "/status").get("rejections")))
    has_data(cluster, 1)


def replace_a_dead_voter(cluster):
    cluster.kill(3)
    # Nodes 2 and 5 are in the rack that has no voter.
    wait_until("three live voters", lambda: voters(cluster) in ([1, 2, 4], [1, 4, 5]), 90)
    new = next(i for i in voters(cluster) if i in (2, 5))
    becomes(cluster, new, "voter")
    has_data(cluster, new)
    return f"by node {new}"


def old_voter_returns(cluster):
    def chunks():
        return sorted(path for path in (directory(cluster, 3) / "files").rglob("*") if path.is_file())
    before = chunks()
    cluster.start(3)
    becomes(cluster, 3, "worker")
    member(cluster, "promote", 3)
    becomes(cluster, 3, "voter")
    has_data(cluster, 3)
    quorate(cluster, "member", "demote", 3, "--dir", cluster.data)
    becomes(cluster, 3, "worker")
    return f"{len(set(before) & set(chunks()))} of its {len(before)} files are there"


def restart(cluster):
    roles = {i: entry["role"] for i, entry in cluster.members().items() if i != 6}
    cluster.stop_all()
    cluster.start_all(60)
    for i, role in roles.items():
        becomes(cluster, i, role)
    has_data(cluster, 4)


def recover(cluster):
    """The survivor loses its own chunks, so the file can come only from the nodes that join."""
    others = [i for i in voters(cluster) if i != 1]
    cluster.stop_all()
    config = {i: directory(cluster, i) / "serve.toml" for i in cluster.ids}
    assert "is a worker" in quorate(cluster, "recover", "--config", config[3], expect=64)
    new = json.loads(quorate(cluster, "recover", "--config", config[1], "--give-up", ",".join(map(str, others)), "--json"))["new_cluster"]
    shutil.rmtree(directory(cluster, 1) / "files/chunks", ignore_errors=True)
    assert "was not recovered from" in quorate(cluster, "recover", "--config", config[3], "--join", "5f3a", expect=1)
    for i in cluster.ids[1:]:
        quorate(cluster, "recover", "--config", config[i], "--join", new)
    cluster.start_all(60)
    for i in cluster.ids[1:]:
        becomes(cluster, i, "worker")
    has_data(cluster, 1)


class Cluster(QuorateCluster):
    def serving(self):
        """Workers have no ZooKeeper port."""
        assert self.up.poll() is None, self.tail()
        return "nodes serve" in self.said()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    binary, record = parser.parse_args().quorate, Record()
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as config:
        print("replace_dead_voters = 2000", file=config, flush=True)
        with Cluster(binary, config=config.name, ports_for=6, more=["--workers", "3", "--racks", "3"]) as cluster:
            for case in (write, promote_and_demote, drain_a_voter, drain_and_remove, replace_a_dead_voter, old_voter_returns, restart, recover):
                record.case(case.__name__.replace("_", " "), case, cluster)
                if record.failed:
                    cluster.owned = False
                    print(f"kept for a look: {cluster.dir}")
                    break
    return record.close()


if __name__ == "__main__":
    sys.exit(main())
