"""What an operator does to a running cluster: names it once, changes its settings, and restarts it node by node.

    operate.py --quorate target/release/quorate [--restarts]
"""

import argparse
import contextlib
import json
import os
import shutil
import ssl
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import QuorateCluster, Record, free_offset, wait_until


class Operator:
    """Runs commands in a directory where no cluster is, against a cluster on other than the default ports."""

    def __init__(self, cluster, binary):
        self.cluster, self.binary = cluster, binary
        self.name = self.admin(2)

    def admin(self, i):
        return self.cluster.members()[i]["admin"]

    def run(self, *words, code=0, **variables):
        environment = {key: value for key, value in os.environ.items() if not key.startswith("QUORATE_")} | {"QUORATE_CLUSTER": self.name} | variables
        done = subprocess.run([self.binary, *map(str, words)], cwd=self.cluster.place, env=environment, capture_output=True, text=True, timeout=300, check=False)
        assert done.returncode == code, done
        return done.stdout + done.stderr

    def status(self, i):
        with urllib.request.urlopen(f"http://{self.admin(i)}/status", timeout=20) as answer:
            return json.load(answer)

    def started(self):
        """When each node has started, to the second."""
        return {i: (status["unix_ms"] - status["uptime_ms"]) / 1000 for i in self.cluster.ids for status in [self.status(i)]}

    def restarted(self, before):
        return [i for i, at in sorted(self.started().items(), key=lambda it: it[1]) if at > before[i] + 1]

    def one_name(self):
        Path(self.cluster.place, "words").write_text("to be or not to be\n")
        for words, expected in [
            (["status"], "Workers: 1 of 1 serve"),
            (["zk", "create", "/greeting", "hello"], ""),
            (["zk", "get", "/greeting"], "hello"),
            (["kv", "put", "greeting", "hello"], ""),
            (["member", "list"], "voter"),
            (["fs", "put", "words", "/words"], ""),
            (["hadoop", "fs", "-cat", "/words"], "to be"),
            (["mr", "list"], ""),
            (["guest", "list"], ""),
            (["verify", "--api", "redis", "--seconds", 2, "--clients", 1], ""),
            (["backup", "--to", "backup", "--unencrypted-secrets"], "1 keys"),
            (["export", "redis", "--to", "dump.rdb"], "dump.rdb"),
        ]:
            assert expected in self.run(*words), words
        follower = next(i for i in (1, 2, 3) if i != self.cluster.leader())
        self.run("node", "lead", follower, "--cluster", self.admin(4))
        wait_until("the new leader", lambda: self.cluster.leader() == follower)
        for name in (self.admin(4), self.cluster.data, f"127.0.0.1:{self.cluster.offset + 8089},{self.admin(1)}"):
            assert "hello" in self.run("zk", "get", "/greeting", "--cluster", name, QUORATE_CLUSTER="./wrong")

    def precedence(self):
        wrong = {"QUORATE_CLUSTER": "./wrong"}
        assert "wrong/user.json" in self.run("zk", "ls", "/", code=64, **wrong)
        self.run("zk", "ls", "/", "--servers", self.cluster.host(1), **wrong)
        self.run("mr", "run", "wordcount", "--local", "--input", "words", "--output", "local", **wrong)
        self.run("completions", "bash", **wrong)
        assert "leave it out" in self.run("doctor", "--cluster", self.name, code=64)
        assert "not a Quorate admin port" in self.run("kv", "get", "x", "--cluster", self.cluster.members()[1]["webhdfs"], code=69)
        self.run("mr", "--admin", self.admin(1), "run", "wordcount", "--input", "/words", "--output", "/counts", QUORATE_CLUSTER="")
        assert "be\t2" in self.run("fs", "cat", "/counts/part-*")

    def settings(self):
        """A change goes through a worker, and is checked against the other values."""
        self.run("config", "set", "files.replication", 2, "redis.replicas", 3, "--cluster", self.admin(4))
        assert "must not exceed `replicas`" in self.run("config", "set", "files.trash_ms", 0, "redis.min_replicas", 4, code=1)
        assert "did you mean `files.replication`" in self.run("config", "set", "replication", 1, code=64)
        assert "value is missing" in self.run("config", "set", "files.replication", 1, "files.trash_ms", code=64)
        self.run("config", "unset", "redis.replicas")
        assert self.run("config", "get", "files.replication") == "2\n"
        assert "run `quorate restart` to apply it on n1 to n4" in self.run("config", "set", "files.chunk_bytes", "32M")
        assert self.run("config", "get", "files.chunk_bytes") == "33554432\nfiles.chunk_bytes is 67108864 on n1 to n4 until `quorate restart`\n"
        assert [key for key, it in json.loads(self.run("config", "get", "--json").splitlines()[0]).items() if it["source"] == "cluster"] == ["files.chunk_bytes", "files.replication"]

    def settings_apply(self):
        assert self.run("config", "get", "files.chunk_bytes") == "33554432\n"
        assert self.run("config", "get", "files.replication") == "2\n"
        for i in (1, 4):
            self.run("fs", "put", "words", f"/through-{i}", "--servers", self.cluster.members()[i]["webhdfs"])
            assert self.run("hadoop", "fs", "-stat", "%r", f"/through-{i}") == "2\n"

    def upgrade(self):
        """The nodes' binary is replaced, as a package manager does it."""
        new, before, leader = self.cluster.binary + ".new", self.started(), self.cluster.leader()
        shutil.copy(self.binary, new)
        os.replace(new, self.cluster.binary)
        self.run("upgrade")
        order = self.restarted(before)
        assert (sorted(order), order[0], order[-1]) == ([1, 2, 3, 4], 4, leader), order
        assert all(os.path.samefile(f"/proc/{self.cluster.pid(i)}/exe", self.cluster.binary) for i in self.cluster.ids)
        assert "hello" in self.run("kv", "get", "greeting")

    def upgrade_stops(self):
        before = self.started()
        assert "n1 has not restarted" in self.run("upgrade", "--only", "1", "--run", "true", "--timeout", 5, code=1)
        said = self.run("upgrade", "--only", "3,4", "--run", 'echo "at $QUORATE_NODE_HOST $QUORATE_NODE_ID"; false', code=2)
        assert "at 127.0.0.1 4" in said and "at 127.0.0.1 3" not in said, said
        self.cluster.kill(3)
        assert "n3 does not answer" in self.run("upgrade", "--timeout", 2, code=1)
        assert "hello" in self.run("zk", "get", "/greeting")
        self.cluster.start(3)
        assert self.restarted(before) == [3]


def with_folder(binary):
    """In a cluster of `quorate init`, the administrator's folder alone gives each command its ports, TLS and credentials."""
    with tempfile.TemporaryDirectory() as place, contextlib.ExitStack() as nodes:
        def start(name, *words):
            options = ["--dir", name, "--advertise", "127.0.0.1", "--port-offset", str(free_offset(1))]
            node = nodes.enter_context(subprocess.Popen([binary, *words, *options], cwd=place, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
            nodes.callback(node.terminate)

        def attempt(*words):
            return subprocess.run([binary, *words, "--cluster", "first/admin"], cwd=place, capture_output=True, text=True, timeout=120, check=False)

        def run(*words):
            done = attempt(*words)
            assert done.returncode == 0, done
            return done.stdout.strip()

        start("first", "init")
        wait_until("the first node", lambda: attempt("status").returncode == 0, 90, 0.5)
        Path(place, "words").write_text("hello\n")
        for words in (["zk", "create", "/a", "b"], ["kv", "put", "a", "b"], ["fs", "put", "words", "words"], ["mr", "list"], ["backup", "--to", "backup", "--unencrypted-secrets"],
                      ["bench", "redis", "--seconds", "1", "--clients", "1", "--reads", "100"], ["config", "set", "files.trash_ms", "0", "hibernate_after_ms", "0"]):
            run(*words)
        site, code = run("dashboard").split("/dashboard/login#link=")
        browser = urllib.request.build_opener(urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=f"{place}/first/admin/ca.pem")),
                                              urllib.request.HTTPCookieProcessor())
        with browser.open(urllib.request.Request(site + "/dashboard/session", method="POST", headers={"X-Quorate-Link": code})) as answer:
            assert "Secure" in answer.headers["Set-Cookie"]
        start("second", "join", run("invite", "--role", "worker"))

        def settings_of_worker():
            with browser.open(site + "/cluster") as answer:
                return [(worker["status"] or {}).get("settings", {}).get("from_cluster") for worker in json.load(answer).get("workers", {}).values()]
        wait_until("a new node with the cluster's settings", lambda: settings_of_worker() == [{"files.trash_ms": 0, "hibernate_after_ms": 0}], 90, 0.5)
        assert "--allow-downtime" in attempt("upgrade").stderr


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--restarts", action="store_true", help="also restart the nodes, which takes half a minute")
    args = parser.parse_args()
    binary, record = os.path.abspath(args.quorate), Record()
    with tempfile.TemporaryDirectory() as place, QuorateCluster(shutil.copy(binary, place), ports_for=10, more=["--workers", "1"]) as cluster:
        operator = Operator(cluster, binary)
        record.case("every command finds its ports from one name", operator.one_name)
        record.case("flags and variables take precedence as documented", operator.precedence)
        record.case("settings are checked and replicated", operator.settings)
        if args.restarts:
            record.case("an upgrade restarts each node with the new binary", operator.upgrade)
            record.case("restarted nodes use the cluster's settings", operator.settings_apply)
            record.case("an upgrade stops no node while another is missing", operator.upgrade_stops)
    record.case("a user's folder names a cluster with TLS", with_folder, binary)
    return record.close()


if __name__ == "__main__":
    sys.exit(main())
