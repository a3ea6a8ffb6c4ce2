"""Clients of the JSON gateway put keys, and compete for three of them."""

from typing import Any

from tests.harness import Etcd, Node, User, b64, unb64

from .workload import Registers


class EtcdLoad(Registers):
    service, grants = "etcd", ("etcd:/{name}/",)

    def connect(self, user: User, node: Node, timeout_s: float) -> Etcd:
        return user.etcd(node, timeout_s)

    def store(self, connection: Etcd, number: int) -> None:
        connection.put(f"/{self.name}/records/{number}", self.record(number))

    def fetch(self, connection: Etcd, numbers: list[int]) -> dict[int, bytes]:
        return {int(key.rsplit("/", 1)[1]): value.encode() for key, value in connection.get_prefix(f"/{self.name}/records/").items()}

    def read(self, connection: Etcd, key: str) -> tuple[int | None, Any]:
        found = connection.call("kv/range", key=b64(f"/{self.name}/{key}")).get("kvs")
        return (int(unb64(found[0]["value"])), found[0]["mod_revision"]) if found else (None, "0")

    def write(self, connection: Etcd, key: str, value: int) -> None:
        connection.put(f"/{self.name}/{key}", str(value))

    def swap(self, connection: Etcd, key: str, version: Any, value: int) -> bool:
        unchanged = {"key": b64(f"/{self.name}/{key}"), "target": "MOD", "result": "EQUAL", "mod_revision": version}
        put = {"request_put": {"key": unchanged["key"], "value": b64(str(value))}}
        return bool(connection.call("kv/txn", compare=[unchanged], success=[put]).get("succeeded"))
