"""Clients of the key/value service that keep working through faults, over the JSON gateway, and what must be true of them afterwards."""

import http.client
import itertools
import os
import random
import sys
import threading
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
from etcd_kill import Gateway, b64, unb64
from history import History, judge
from kazoo_workload import Workers

UNKNOWN = (OSError, http.client.HTTPException, ValueError)


class Caller:
    """Calls one endpoint until it fails, then the next. A call that failed may have happened."""

    def __init__(self, endpoints, first=0, timeout=2):
        self.endpoints, self.at, self.timeout, self.gateway = endpoints, first, timeout, None

    def call(self, path, **body):
        try:
            self.gateway = self.gateway or Gateway(self.endpoints[self.at % len(self.endpoints)], self.timeout)
            return self.gateway.call(path, body)
        except UNKNOWN:
            self.close()
            self.at += 1
            time.sleep(0.02)
            raise

    def close(self):
        if self.gateway:
            self.gateway.connection.close()
            self.gateway = None


class Keys(Workers):
    """Writes of values that come once, and reads, which are linearizable unless asked otherwise: `quorate check` must explain them."""

    name = "keys"
    KEYS = ("x", "y", "z")

    def __init__(self, clients, checker, place):
        self.checker, self.place = checker, place
        super().__init__(clients)

    def prepare(self):
        self.history, self.values = History(), itertools.count(1)

    def work(self, i, client):
        key = random.choice(self.KEYS)
        if random.random() < 0.4:
            self.write(i, client, key)
        else:
            self.read(i, client, key)
        time.sleep(random.random() * 0.01)

    def write(self, i, client, key):
        value = next(self.values)
        operation = self.history.invoke(i, "write", key, value)
        try:
            client.call("/v3/kv/put", key=b64("keys/" + key), value=b64(str(value)))
            self.history.returned(operation)
        except UNKNOWN:
            self.history.unknown(operation)

    def read(self, i, client, key):
        operation = self.history.invoke(i, "read", key)
        try:
            found = client.call("/v3/kv/range", key=b64("keys/" + key)).get("kvs")
            self.history.returned(operation, int(unb64(found[0]["value"])) if found else None)
        except UNKNOWN:
            self.history.refused(operation)

    def verify(self, _):
        file = os.path.join(self.place, "keys.jsonl")
        self.history.write(file)
        said = judge(self.checker, file, "--model", "kv")
        return "%d answers, %d unknown: %s" % (self.history.count("ok"), self.history.count("info"), said.rsplit(": ")[-1])


class Holders(Workers):
    """One holder of a key at a time, for as long as its lease lives; some vanish without a word. A client knows until when it may rely on its
    lease: its time to live after it last asked for it with success. Nobody else may have the key before."""

    name = "leases"
    TTL = 2

    def __init__(self, clients, early_s=0.0):
        """`early_s`: by so much a lease may end before its time."""
        self.early_s = early_s
        super().__init__(clients)

    def prepare(self):
        self.guard, self.until, self.held, self.vanished = threading.Lock(), 0.0, [0] * len(self.clients), 0

    def work(self, i, client):
        try:
            asked = time.monotonic()
            lease = client.call("/v3/lease/grant", TTL=self.TTL)["ID"]
            if self.take(client, lease):
                self.relied_on(asked)
                self.hold(i, client, lease)
            client.call("/v3/lease/revoke", ID=lease)
        except UNKNOWN:
            pass  # whatever it was, it ends with the lease
        time.sleep(0.05)

    def take(self, client, lease):
        key = b64("holder")
        free = {"key": key, "target": "CREATE", "result": "EQUAL", "create_revision": "0"}
        put = {"request_put": {"key": key, "value": b64("me"), "lease": lease}}
        if not client.call("/v3/kv/txn", compare=[free], success=[put]).get("succeeded"):
            return False
        with self.guard:
            early = self.until - time.monotonic()
        assert early <= self.early_s, "a client has the key while another may rely on its lease for %.2f s more" % early
        return True

    def relied_on(self, asked):
        with self.guard:
            self.until = asked + self.TTL

    def hold(self, i, client, lease):
        for _ in range(3):
            time.sleep(0.1)
            asked = time.monotonic()
            if int(client.call("/v3/lease/keepalive", ID=lease)["result"].get("TTL", 0)) <= 0:
                raise OSError("the lease is over")
            self.relied_on(asked)
        self.held[i] += 1
        if sum(self.held) % 5 == 0:
            self.vanished += 1
            raise OSError("this client vanishes")
        with self.guard:
            self.until = 0.0

    def verify(self, _):
        # Nobody queues, so one of them may have no luck.
        assert sum(self.held) > len(self.clients) / 2, "the key was hardly ever held: %s" % self.held
        return "%d times held, %d holders vanished" % (sum(self.held), self.vanished)


class KeptAlive(Workers):
    """Leases that their clients keep alive, with a key each: none ends."""

    name = "leases kept alive"
    TTL = 10

    def prepare(self):
        self.leases = []
        for i, client in enumerate(self.clients):
            self.leases.append(client.call("/v3/lease/grant", TTL=self.TTL)["ID"])
            client.call("/v3/kv/put", key=b64("alive/%d" % i), value=b64("yes"), lease=self.leases[i])

    def work(self, i, client):
        try:
            left = int(client.call("/v3/lease/keepalive", ID=self.leases[i])["result"].get("TTL", 0))
            assert left > 0, "lease %s ended though it was kept alive" % self.leases[i]
        except UNKNOWN:
            pass
        self.stopping.wait(0.3)

    def verify(self, _):
        found = self.clients[0].call("/v3/kv/range", key=b64("alive/"), range_end=b64("alive0"), count_only=True)
        assert int(found["count"]) == len(self.leases), "keys of living leases are gone: %s" % found
        return "%d leases" % len(self.leases)
