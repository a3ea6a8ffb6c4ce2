"""A backup holds every service: znodes and keys, of one moment each, come back in a new cluster.

    backup.py --quorate target/release/quorate

Znodes and keys are written one after the other while the backup is taken, by clients that go on afterwards. The cluster that is restored from it must
have both as they were at one moment, users and leases too, and its own leader must end a lease. What builds wrote that kept no keys is restored
as well; a file that was cut, wherever, is refused. Ends with `N passed, M failed`.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))
from cluster import QuorateCluster, Record, wait_until
from etcd_kill import Gateway, b64, kv_leader, unb64
from kazoo_basics import close, connect

NODES = 3
KEYS = 400
# Each service's part of a file begins with it.
MAGIC = b"QRTESNP1"
# Longer than the backup takes.
LEASE_S = 15


class Pairs(threading.Thread):
    """Writes two things of a service in turns, so that a state that is of two moments shows."""

    def __init__(self, write):
        super().__init__(daemon=True)
        self.write, self.written, self.stopped = write, 0, False

    def run(self):
        while not self.stopped:
            self.written += 1
            self.write("first", self.written)
            self.write("second", self.written)

    def stop(self):
        self.stopped = True
        self.join()


def keys(gateway):
    """Everything under keys/, with versions and revisions."""
    reply = gateway.call("/v3/kv/range", {"key": b64("keys/"), "range_end": b64("keys0")})
    return {unb64(kv["key"]): kv for kv in reply["kvs"]}


def value(gateway, key):
    return int(unb64(gateway.call("/v3/kv/range", {"key": b64(key)})["kvs"][0]["value"]))


def leased(gateway):
    return "kvs" in gateway.call("/v3/kv/range", {"key": b64("leased")})


class Run:
    def __init__(self, binary, place):
        self.binary, self.place = os.path.abspath(binary), place
        self.file = os.path.join(place, "quorate.backup")

    def quorate(self, *words, expect=0):
        done = subprocess.run([self.binary, *words], capture_output=True, text=True, timeout=300)
        assert done.returncode == expect, "quorate %s: %d\n%s%s" % (" ".join(words), done.returncode, done.stdout, done.stderr)
        return done.stdout if expect == 0 else done.stderr

    def restore(self, file, name):
        """A new cluster that begins with a file; it is not started yet."""
        directory = os.path.join(self.place, name)
        os.makedirs(directory)
        to = [os.path.join(directory, "data", "n%d" % i) for i in range(1, NODES + 1)]
        told = json.loads(self.quorate("restore", "--from", file, "--json", "--to", *to))
        return QuorateCluster(self.binary, NODES, directory), told

    def fill(self, cluster):
        self.client, self.gateway = connect(cluster.hosts), Gateway(cluster.members()[1]["etcd"], timeout=30)
        for name in ("/first", "/second", "/kept"):
            self.client.create(name, b"0")
        self.client.create("/mine", ephemeral=True)
        for n in range(KEYS):
            self.gateway.call("/v3/kv/put", {"key": b64("keys/%03d" % (n * 7 % KEYS)), "value": b64("value %d" % n)})
        self.gateway.call("/v3/kv/deleterange", {"key": b64("keys/007")})
        self.gateway.call("/v3/auth/user/add", {"name": "ann", "password": "secret"})
        lease = self.gateway.call("/v3/lease/grant", {"TTL": LEASE_S})["ID"]
        self.gateway.call("/v3/kv/put", {"key": b64("leased"), "value": b64("x"), "lease": lease})
        self.found = keys(self.gateway)
        assert len(self.found) == KEYS - 1, len(self.found)

    def backup(self, cluster):
        """Taken at a follower or the leader, whoever node 2 is, while both services are written to."""
        put = lambda key, n: other.call("/v3/kv/put", {"key": b64(key), "value": b64(str(n))})
        other = Gateway(cluster.members()[3]["etcd"], timeout=30)
        put("first", 0), put("second", 0)
        writers = [Pairs(lambda name, n: self.client.set("/" + name, b"%d" % n)), Pairs(put)]
        [writer.start() for writer in writers]
        wait_until("writes to both", lambda: all(writer.written > 20 for writer in writers))
        self.told = json.loads(self.quorate("backup", "--admin", cluster.members()[2]["admin"], "--to", self.file, "--json"))
        [writer.stop() for writer in writers]
        close(self.client)
        assert self.told["keys"] >= KEYS and self.told["znodes"] > 4, self.told
        return "%(znodes)d znodes, %(keys)d keys, %(bytes)d bytes" % self.told

    def restored(self):
        cluster, told = self.restore(self.file, "restored")
        assert told["backup_revision"] == self.told["revision"] and told["founded"]["keys"] == self.told["keys"], told
        with cluster:
            for i in cluster.ids:
                gateway = Gateway(cluster.members()[i]["etcd"], timeout=30)
                assert keys(gateway) == self.found, "keys differ at node %d" % i
                for first, second in ((value(gateway, "first"), value(gateway, "second")), self.znodes(cluster.host(i))):
                    assert first - second in (0, 1) and first > 10, "two moments in one backup: %d and %d" % (first, second)
            assert gateway.call("/v3/auth/user/list", {})["users"] == ["ann"]
            written = gateway.call("/v3/kv/put", {"key": b64("after"), "value": b64("x")})["header"]["revision"]
            assert int(written) == self.told["revision"] + 1_000_000_001, written
            # The leader's term is lower than that of the old cluster's last one was, and it must end leases all the same.
            assert leased(gateway), "it has its full time from the restoration on"
            wait_until("the end of a lease", lambda: not leased(gateway), 60)

    def znodes(self, host):
        client = connect(host)
        assert client.exists("/kept") and not client.exists("/mine")
        found = [int(client.get(path)[0]) for path in ("/first", "/second")]
        close(client)
        return found

    def parts(self):
        """Where in the file each service's state begins."""
        with open(self.file, "rb") as f:
            self.content = f.read()
        second = self.content.index(MAGIC, 1)
        assert self.content.startswith(MAGIC)
        return second

    def older(self):
        """Builds that kept no keys wrote the znodes' part alone."""
        older, second = self.file + "-older", self.parts()
        with open(older, "wb") as f:
            f.write(self.content[second:])
        cluster, told = self.restore(older, "from-older")
        assert told["backup_revision"] is None and told["founded"]["keys"] == 0, told
        with cluster:
            self.znodes(cluster.hosts[0])
            assert "kvs" not in Gateway(cluster.members()[1]["etcd"]).call("/v3/kv/range", {"key": b64("keys/001")})

    def refusals(self):
        """Cut between the parts, in one of them, or with something behind them: nothing is made of it."""
        second = self.parts()
        for name, content in (("between", self.content[:second]), ("within", self.content[:second + 200]), ("end", self.content[:-1]),
                              ("longer", self.content + b"x"), ("twice", self.content[:second] + self.content)):
            bad = "%s-%s" % (self.file, name)
            with open(bad, "wb") as f:
                f.write(content)
            to = os.path.join(self.place, "never")
            said = self.quorate("restore", "--from", bad, "--to", to, expect=65)
            assert "truncated, damaged" in said and not os.path.exists(to), (name, said)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    args = parser.parse_args()
    place, record = tempfile.mkdtemp(prefix="quorate-backup-"), Record()
    run = Run(args.quorate, place)
    with QuorateCluster(args.quorate, NODES) as cluster:
        # Its terms are higher than those with which a new cluster begins.
        for _ in range(2):
            victim = kv_leader(cluster)
            cluster.kill(victim)
            cluster.start(victim)
        run.fill(cluster)
        record.case("a backup under writes to both services", run.backup, cluster)
    record.case("a new cluster has both as they were", run.restored)
    record.case("a backup of a build that kept no keys", run.older)
    record.case("what was cut is refused", run.refusals)
    status = record.close()
    if status == 0:
        shutil.rmtree(place, ignore_errors=True)
    else:
        print("kept for a look: %s" % place, file=sys.stderr)
    return status


if __name__ == "__main__":
    sys.exit(main())
