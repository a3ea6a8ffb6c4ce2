"""Vault with an active server and a standby, on etcd."""

from typing import Any, ClassVar

from application import INSTALLED, Application, call, configuration
from stores import Store
from writers import Writer
from year_hosts import PATIENCE_S, Host


class Secrets(Store):
    """The folder holds Vault's own token."""

    name = "Vault"

    def api(self, method: str, path: str, body: object = None) -> Any:
        return call(method, f"http://{self.host}:8200/v1/{path}", body, {"X-Vault-Token": (self.folder / ".vault-token").read_text()})

    def prepare(self) -> None:
        self.api("POST", "sys/mounts/secret", {"type": "kv"})

    def write(self, number: int) -> None:
        self.api("POST", f"secret/{number}", {"value": self.value(number).decode()})

    def read(self, numbers: list[int]) -> dict[int, bytes]:
        keys = set(self.api("LIST", "secret")["data"]["keys"])
        return {number: self.api("GET", f"secret/{number}")["data"]["value"].encode() for number in numbers if str(number) in keys}


def system(host: Host, method: str, path: str, body: object = None) -> Any:
    return call(method, f"http://{host.address}:8200/v1/sys/{path}", body)


class Vault(Application):
    name = "Vault"
    user = "vault"
    program = "vault"
    needs: ClassVar[dict[str, str]] = {"vault": "vault/bin/vault"}

    def __init__(self, hosts: list[Host]) -> None:
        super().__init__(hosts)
        self.active, self.standby = hosts
        self.writer = Writer(Secrets, self.active.home, lambda: [self.active.address])
        self.active_since = ""

    def start_server(self, host: Host) -> None:
        self.launch(host, "vault.hcl", configuration("vault.hcl", host), f"{INSTALLED}/vault/bin/vault server -config /etc/vault/vault.hcl")
        self.wait_until("a server", lambda: system(host, "GET", "seal-status"))

    def start(self) -> None:
        self.start_server(self.active)
        secrets = system(self.active, "PUT", "init", {"secret_shares": 1, "secret_threshold": 1})
        (self.active.home / ".vault-token").write_text(secrets["root_token"])
        system(self.active, "PUT", "unseal", {"key": secrets["keys"][0]})
        self.wait_until("an active server", lambda: system(self.active, "GET", "health"))
        self.active_since = system(self.active, "GET", "leader")["active_time"]
        self.start_server(self.standby)
        system(self.standby, "PUT", "unseal", {"key": secrets["keys"][0]})
        Secrets(self.active.home, self.active.address).prepare()
        self.writer.start()

    def check_undisturbed(self) -> None:
        self.writer.wait_for_progress()
        leader = system(self.active, "GET", "leader")
        assert leader["is_self"] and leader["active_time"] == self.active_since, f"the active server has lost its lock: {leader}"

    def finish(self) -> str:
        self.check_undisturbed()
        self.writer.stop()
        stopped = self.processes.pop(self.active)
        stopped.terminate()
        stopped.wait(PATIENCE_S)
        self.wait_until("the standby's takeover", lambda: system(self.standby, "GET", "health"))
        lost = self.writer.missing(self.standby.address, self.writer.acknowledged)
        assert not lost, f"the standby lacks the secrets {lost}"
        return f"the active server stayed, and {len(self.writer.errors)} writes failed; the standby took over with all {len(self.writer.acknowledged)} secrets"
