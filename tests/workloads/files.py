"""WebHDFS clients create small files, replace large ones, and append records to one shared file, each exactly once."""

import contextlib
import random
import secrets
from typing import Any

from tests.harness import MIB, Node, Nodes, Refused, User, WebHdfs

from .workload import Client, Workload


class FilesLoad(Workload):
    service, grants = "files", ("files:/{name}",)

    def __init__(self, cluster: Nodes, *, large_bytes: int = 3 * MIB, **options: Any) -> None:
        super().__init__(cluster, **options)
        self.large_bytes, self.first_client_id = large_bytes, secrets.randbits(48)
        # Each client numbers its requests, and repeats one until it is acknowledged.
        self.acknowledged = [0] * len(self.clients)
        # A repeated number gets the first reply again, so a refusal for lack of room uses one up.
        self.refused = [0] * len(self.clients)

    def connect(self, user: User, node: Node, timeout_s: float) -> WebHdfs:
        return user.webhdfs(node, timeout_s)

    def prepare(self) -> None:
        with self.user.webhdfs() as connection:
            connection.put(f"/{self.name}/log", b"")

    def store(self, connection: WebHdfs, number: int) -> None:
        connection.call("PUT", f"/{self.name}/records/{number}", "CREATE", self.record(number))

    def fetch(self, connection: WebHdfs, numbers: list[int]) -> dict[int, bytes]:
        found = {}
        for number in numbers:
            with contextlib.suppress(Refused):
                found[number] = connection.get(f"/{self.name}/records/{number}")
        return found

    def line(self, client: Client, sequence: int) -> bytes:
        return b"%d %d %s\n" % (client.number, sequence, self.record(sequence))

    def large(self, sequence: int) -> bytes:
        return random.Random(sequence).randbytes(self.large_bytes + sequence)

    def compete(self, client: Client) -> None:
        """Of every eight requests, the second replaces the client's large file, the fourth creates a file, and the others append."""
        connection, sequence = client.connection, self.acknowledged[client.number] + 1
        once, own = {"client": self.first_client_id + client.number, "sequence": sequence + self.refused[client.number]}, f"/{self.name}/client-{client.number}"
        try:
            if sequence % 8 == 2:
                if sequence > 8:
                    found = connection.get(f"{own}/large")
                    assert found == self.large(sequence - 8) or found == self.large(sequence), f"{own}/large is wrong"
                connection.put(f"{own}/large", self.large(sequence), **once)
            elif sequence % 8 == 4:
                # Without `overwrite`, a request that is applied twice is refused.
                connection.call("PUT", f"{own}/{sequence}", "CREATE", b"once", **once)
            else:
                connection.call("POST", f"/{self.name}/log", "RECORDAPPEND", self.line(client, sequence), **once)
        except Refused as refusal:
            # The refusal of an append is not remembered, so an earlier attempt may still arrive.
            self.refused[client.number] += sequence % 8 in (2, 4) and "NSQuotaExceeded" in str(refusal)
            raise
        self.acknowledged[client.number] = sequence

    def verify(self) -> None:
        with self.user.reloaded().webhdfs() as connection:
            lines = connection.get(f"/{self.name}/log").splitlines(keepends=True)
            for client, last in zip(self.clients, self.acknowledged, strict=True):
                expected = [self.line(client, it) for it in range(1, last + 1) if it % 8 not in (2, 4)]
                found = [line for line in lines if int(line.split()[0]) == client.number]
                assert found in (expected, [*expected, self.line(client, last + 1)]), f"a record of {client} is lost, doubled, torn or out of order"
                if last >= 2:
                    large = connection.get(f"/{self.name}/client-{client.number}/large")
                    assert any(large == self.large(it) for it in range(max(last - 7, 2), last + 2) if it % 8 == 2), f"the large file of {client} is wrong"
