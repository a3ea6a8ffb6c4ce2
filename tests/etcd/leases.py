"""Workloads that rely on leases. Each also does all that `EtcdLoad` does. Their clients turn to the next voter after 2 s."""

import time
from typing import Any

from tests.harness import Etcd, Nodes, Refused, b64, wait_until
from tests.workloads import Client, EtcdLoad

IMPATIENT: dict[str, Any] = {"roaming": True, "timeout_s": 2}


def renew(connection: Etcd, lease: str) -> bool:
    """Returns whether the lease still exists."""
    return int(connection.call("lease/keepalive", ID=lease)["result"].get("TTL", 0)) > 0


class Holders(EtcdLoad):
    """Clients hold one key in turn, and some vanish with it. Nobody may get the key while another client can still rely on its lease."""

    TTL_S = 2

    def __init__(self, cluster: Nodes, *, early_s: float = 0, **options: Any) -> None:
        """`early_s`: a lease may end this long before its time."""
        super().__init__(cluster, **IMPATIENT | options)
        self.early_s, self.held = early_s, 0
        # For each client: the time to live, from when it sent its last successful request for the lease.
        self.relies_until = [0.0] * len(self.clients)

    def compete(self, client: Client) -> None:
        super().compete(client)
        asked = time.monotonic()
        lease = client.connection.call("lease/grant", TTL=self.TTL_S)["ID"]
        try:
            if self.take(client.connection, lease) and not self.hold(client, lease, asked):
                return
            client.connection.call("lease/revoke", ID=lease)
        except Refused as refusal:
            if "requested lease not found" not in str(refusal):
                raise

    def take(self, connection: Etcd, lease: str) -> bool:
        free = {"key": b64(f"/{self.name}/holder"), "target": "CREATE", "result": "EQUAL", "create_revision": "0"}
        return bool(connection.call("kv/txn", compare=[free], success=[{"request_put": {"key": free["key"], "lease": lease}}]).get("succeeded"))

    def hold(self, client: Client, lease: str, asked: float) -> bool:
        """Returns whether the client gives the key back."""
        early_s = max(self.relies_until) - time.monotonic()
        # If the reply came after the lease's end, the key may have a later holder already.
        is_late = time.monotonic() > asked + self.TTL_S
        assert is_late or early_s <= self.early_s, f"{client} has the key while another can rely on its lease for {early_s:.2f} s more"
        self.relies_until[client.number] = asked + self.TTL_S
        for _ in range(3):
            time.sleep(0.1)
            asked = time.monotonic()
            if not renew(client.connection, lease):
                return False
            self.relies_until[client.number] = asked + self.TTL_S
        self.held += 1
        if self.held % 5 == 1:
            return False
        self.relies_until[client.number] = 0
        return True

    def finish(self) -> None:
        wait_until("several holders of the key", lambda: self.wait_for_progress() and self.held > len(self.clients) / 2)
        super().finish()


class KeptAlive(EtcdLoad):
    """Each client renews a lease that has a key. None may end."""

    TTL_S = 10

    def __init__(self, cluster: Nodes, **options: Any) -> None:
        super().__init__(cluster, **IMPATIENT | options)

    def prepare(self) -> None:
        with self.user.etcd() as connection:
            self.leases = [connection.call("lease/grant", TTL=self.TTL_S)["ID"] for _ in self.clients]
            for number, lease in enumerate(self.leases):
                connection.put(f"/{self.name}/alive/{number}", "yes", lease=lease)

    def compete(self, client: Client) -> None:
        assert renew(client.connection, self.leases[client.number]), f"the lease of {client} has ended although it was kept alive"
        assert client.connection.get(f"/{self.name}/alive/{client.number}"), f"the key of {client} has gone before its lease"
        super().compete(client)
