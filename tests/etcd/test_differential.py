"""The same random requests go to the newest etcd and to Quorate, through the JSON gateway, and every answer, refusal and event is compared."""

import json
import random

import pytest

from tests.harness import Cluster, User, b64

from .reference import NEWEST, needs_newest, real_etcd

KEYS = ["a", "a/", "a/b", "a/c", "b", "b0", "c"]
ENDS = ["", "", "\0", "a0", "a/c", "b", "z"]
LEASES = [7, 8, 9]
# Who answered, and when; and `error`, which says `message` again, as etcd's gateway did until 3.5.
LEFT_OUT = {"cluster_id", "member_id", "raft_term", "TTL", "error"}
COMPARED = {"VERSION": "version", "CREATE": "create_revision", "MOD": "mod_revision", "LEASE": "lease"}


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
        def some(make, most):
            return [make() for _ in range(self.random.randint(0, most))]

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


def ask(gateway, path, request):
    reply = gateway.request("POST", path, request)
    try:
        return reply.status, comparable([json.loads(line) for line in reply.text.splitlines()])
    except ValueError:
        return reply.status, reply.text


def watch(gateway, request, last_revision):
    events = []
    with gateway:
        for message in gateway.watch(**request):
            result = message["result"]
            events += result.get("events", [])
            if result.get("canceled") or (events and int(events[-1]["kv"]["mod_revision"]) >= last_revision):
                return events, [result.get(name) for name in ("canceled", "compact_revision", "cancel_reason")]
    raise AssertionError(f"the watch at {gateway.address} has ended early")


@pytest.mark.long
@needs_newest
def test_random_requests_get_etcds_answers(tmp_path, seed, scaled):
    """The seeds share the stores. After each, its history is watched in several ways."""
    with real_etcd(NEWEST, tmp_path) as etcd, Cluster(1) as cluster, User().etcd(etcd.endpoints[0]) as theirs, cluster.admin.etcd() as ours:
        revision = 1
        for turn in range(scaled(20)):
            requests, sent = Requests(seed + turn, revision), []
            for _ in range(1000):
                sent.append(request := requests.next())
                status, answer = ask(theirs, *request)
                assert ask(ours, *request) == (status, answer), f"after {sent[-5:]}"
                if status == 200:
                    requests.revision = int(answer[0].get("header", {}).get("revision", requests.revision))
            # Every watch sees this change.
            (revision,) = {side.put("a/b", "last") for side in (theirs, ours)}
            for more in [{"prev_kv": True}, {"filters": ["NODELETE"]}, {"start_revision": str(revision - 5), "prev_kv": True}, {"start_revision": "1"}]:
                create = {"key": b64("a"), "range_end": b64("b"), "start_revision": str(requests.began), **more}
                assert watch(ours, create, revision) == watch(theirs, create, revision), create
