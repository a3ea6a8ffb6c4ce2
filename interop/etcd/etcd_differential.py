"""The same random requests, seed by seed, to etcd and to Quorate, through the JSON gateway; every answer, refusal and event is compared.

    etcd_differential.py --quorate target/release/quorate [--etcd BINARY] [--seeds 20] [--seed 1] [--ops 1000]

One server of each is started. Seeds share the stores, so revisions go on from one to the next and must stay the same. After each seed the
history since its beginning is watched on both sides, in several ways. Ids of clusters and members, terms and the time that leases have left
differ by nature and are left out. The first difference of a seed is printed with what led to it, and ends the run: from there on the
stores differ.
"""

import argparse
import base64
import json
import random
import shutil
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import wait_until
from etcd_kill import Gateway
from etcdctl import Etcd, Quorate

KEYS = ["a", "a/", "a/b", "a/c", "b", "b0", "c"]
ENDS = ["", "", "\0", "a0", "a/c", "b", "z"]
LEASES = [7, 8, 9]
# Who answered, and when; and `error`, which says `message` again, as etcd's gateway did until 3.5.
LEFT_OUT = {"cluster_id", "member_id", "raft_term", "TTL", "error"}
COMPARED = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "LEASE": "lease"}


def b64(text):
    return base64.b64encode(text.encode()).decode()


class Requests:
    """Which request comes next: a function of the seed, and of the revision that the stores have reached."""

    def __init__(self, seed, revision):
        self.random = random.Random(seed)
        self.revision = self.began = revision

    def maybe(self, share):
        return self.random.random() < share

    def key(self):
        return b64("" if self.maybe(0.01) else self.random.choice(KEYS))

    def range(self):
        found = {"key": self.key()}
        if self.maybe(0.6):
            found["range_end"] = b64(self.random.choice(ENDS))
        return found

    def some_revision(self):
        # None below 0: alone that means the newest to both, in a transaction etcd calls it compacted.
        return max(0, self.random.choice([0, 1, self.began, self.revision + self.random.randint(-12, 2)]))

    def get(self):
        request = self.range()
        for field, values in [
            ("limit", [1, 2, 3, -1]), ("sort_order", ["ASCEND", "DESCEND", "NONE"]), ("serializable", [True]), ("keys_only", [True]),
            ("sort_target", ["KEY", "VERSION", "CREATE", "MOD", "VALUE"]), ("count_only", [True]),
        ]:
            if self.maybe(0.25):
                request[field] = self.random.choice(values)
        if "limit" in request and request.get("sort_order", "NONE") == "NONE":
            # etcd cuts before it sorts if only the target is said, not the order.
            request.pop("sort_target", None)
        for field in ["revision", "min_mod_revision", "max_mod_revision", "min_create_revision", "max_create_revision"]:
            if self.maybe(0.1):
                request[field] = str(self.some_revision())
        return request

    def put(self):
        request = {"key": self.key(), "value": b64(self.random.choice(["", "1", "2", "three"]))}
        if self.maybe(0.2):
            request["lease"] = str(self.random.choice(LEASES))
        for field in ["prev_kv", "ignore_value", "ignore_lease"]:
            if self.maybe(0.1):
                request[field] = True
        if request.get("ignore_value") and self.maybe(0.8):
            del request["value"]
        return request

    def delete(self):
        return {**self.range(), "prev_kv": self.maybe(0.5)}

    def delete_in_txn(self):
        """None without an end: etcd does not see that such a one overlaps with a put, and does both."""
        request = self.delete()
        if request.get("range_end") == b64("\0"):
            del request["range_end"]
        return request

    def compare(self):
        target = self.random.choice([*COMPARED, "VALUE"])
        compare = {"key": self.key(), "target": target, "result": self.random.choice(["EQUAL", "GREATER", "LESS", "NOT_EQUAL"])}
        if target == "VALUE":
            compare["value"] = b64(self.random.choice(["", "1", "2"]))
        else:
            values = {"VERSION": [0, 1, 2], "LEASE": [0, *LEASES]}.get(target, [0, self.revision, self.revision - 5])
            compare[COMPARED[target]] = str(self.random.choice(values))
        if self.maybe(0.2):
            compare["range_end"] = b64(self.random.choice(ENDS))
        return compare

    def operation(self, depth):
        kinds = ["request_range", "request_put", "request_delete_range"] + ["request_txn"] * (depth < 3)
        kind = self.random.choice(kinds)
        return {kind: {"request_range": self.get, "request_put": self.put, "request_delete_range": self.delete_in_txn,
                       "request_txn": lambda: self.txn(depth + 1)}[kind]()}

    def txn(self, depth=0):
        some = lambda make, most: [make() for _ in range(self.random.randint(0, most))]
        return {"compare": some(self.compare, 2), "success": some(lambda: self.operation(depth), 3),
                "failure": some(lambda: self.operation(depth), 2)}

    def lease(self):
        lease = str(self.random.choice(LEASES))
        return self.random.choice([
            ("/v3/lease/grant", {"ID": lease, "TTL": str(self.random.choice([600, 900, 10_000_000_000]))}),
            ("/v3/lease/revoke", {"ID": lease}),
            ("/v3/lease/timetolive", {"ID": lease, "keys": self.maybe(0.7)}),
            ("/v3/lease/leases", {}),
            ("/v3/lease/keepalive", {"ID": lease}),
        ])

    def next(self):
        """A path and what is sent there."""
        at = self.random.random()
        if at < 0.3:
            return "/v3/kv/put", self.put()
        if at < 0.55:
            return "/v3/kv/range", self.get()
        if at < 0.65:
            return "/v3/kv/deleterange", self.delete()
        if at < 0.85:
            return "/v3/kv/txn", self.txn()
        if at < 0.97:
            return self.lease()
        return "/v3/kv/compaction", {"revision": str(self.some_revision()), "physical": self.maybe(0.3)}


def comparable(answer):
    """Without what differs by nature, and without what differs a little: etcd says no revision in the header of a nested transaction, and
    lists leases by their end; 3.7 leaves out the leases of keys that are asked for without their values."""
    if isinstance(answer, dict):
        answer.get("leases", []).sort(key=str)
        # etcd lists the keys of a lease in random order.
        answer.get("keys", []).sort()
        answer.get("response_txn", {}).pop("header", None)
        if "mod_revision" in answer and "value" not in answer:
            answer.pop("lease", None)
        return {name: comparable(value) for name, value in answer.items() if name not in LEFT_OUT}
    if isinstance(answer, list):
        return [comparable(value) for value in answer]
    return answer


class Side:
    """One server, asked through its gateway."""

    def __init__(self, endpoint):
        self.endpoint = endpoint
        self.gateway = Gateway(endpoint)

    def ask(self, path, request):
        """The status, and what was answered."""
        connection = self.gateway.connection
        connection.request("POST", path, json.dumps(request), {"Content-Type": "application/json"})
        answer = connection.getresponse()
        text = answer.read().decode()
        try:
            return answer.status, comparable([json.loads(line) for line in text.splitlines()])
        except ValueError:
            return answer.status, text

    def revision(self):
        return int(self.gateway.call("/v3/kv/range", {"key": b64("a"), "count_only": True})["header"]["revision"])

    def watched(self, create, until):
        """The responses of a watch, up to a revision that is the last one."""
        connection = Gateway(self.endpoint).connection
        connection.request("POST", "/v3/watch", json.dumps({"create_request": create}), {"Content-Type": "application/json"})
        answer, events = connection.getresponse(), []
        while line := answer.readline():
            told = json.loads(line)["result"]
            events += told.get("events", [])
            if told.get("canceled") or (events and int(events[-1]["kv"]["mod_revision"]) >= until):
                events.append({name: told.get(name) for name in ("canceled", "compact_revision", "cancel_reason")})
                break
        connection.close()
        return events


def run_seed(seed, ops, sides, context):
    """Whether both sides answered the same."""
    requests = Requests(seed, sides[0].revision())
    history = []
    for _ in range(ops):
        path, request = requests.next()
        history.append("%s %s" % (path, json.dumps(request)))
        theirs, ours = [side.ask(path, request) for side in sides]
        if theirs != ours:
            return tell(seed, history[-context:], theirs, ours)
        if theirs[0] == 200 and "header" in theirs[1][0]:
            requests.revision = int(theirs[1][0]["header"].get("revision", requests.revision))
    # A last change that every watch sees.
    last = [side.ask("/v3/kv/put", {"key": b64("a/b"), "value": b64("last")}) for side in sides][0]
    until = int(last[1][0]["header"]["revision"])
    for more in [{"prev_kv": True}, {"filters": ["NODELETE"]}, {"start_revision": str(until - 5), "prev_kv": True}, {"start_revision": "1"}]:
        create = {"key": b64("a"), "range_end": b64("b"), "start_revision": str(requests.began), **more}
        theirs, ours = [side.watched(create, until) for side in sides]
        if theirs != ours:
            return tell(seed, [json.dumps(create)], theirs, ours)
    return True


def tell(seed, led_to_it, theirs, ours):
    print("seed %d differs" % seed)
    for line in led_to_it:
        print("   %s" % line)
    print("   etcd:    %s\n   quorate: %s" % (json.dumps(theirs), json.dumps(ours)), flush=True)
    return False


def answers(side):
    try:
        return side.ask("/v3/kv/range", {"key": b64("a")})[0] == 200
    except ConnectionRefusedError:
        return False


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--etcd", metavar="BINARY", default=shutil.which("etcd"))
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--seeds", type=int, default=20)
    parser.add_argument("--ops", type=int, default=1000)
    parser.add_argument("--context", type=int, default=5, help="how many requests before a difference are shown")
    args = parser.parse_args()
    if not args.etcd:
        sys.exit("etcd_differential.py: install etcd-server, or name one with --etcd")
    began, passed = time.monotonic(), 0
    with Etcd(args.etcd, 1) as theirs, Quorate(args.quorate, 1) as ours:
        sides = [Side(cluster.endpoints[0]) for cluster in (theirs, ours)]
        for side in sides:
            wait_until("a server that answers", lambda: answers(side), 60, 0.5)
        for seed in range(args.seed, args.seed + args.seeds):
            if not run_seed(seed, args.ops, sides, args.context):
                break
            passed += 1
    print("%d requests in %.0f s" % (passed * args.ops, time.monotonic() - began))
    print("%d passed, %d failed" % (passed, args.seeds - passed), flush=True)
    return 0 if passed == args.seeds else 1


if __name__ == "__main__":
    sys.exit(main())
