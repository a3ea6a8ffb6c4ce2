"""Patroni with a primary and a replica."""

from pathlib import Path
from typing import ClassVar

from application import INSTALLED, Application, call, configuration
from stores import Store, output
from writers import Writer
from year_hosts import Host

# PostgreSQL refuses to run as root.
AS_NOBODY = "unshare --map-user=65534 --map-group=65534"
# Patroni would otherwise arm the watchdog of the machine that runs the drill.
NO_WATCHDOG = "watchdog: {mode: 'off'}\n"


class Table(Store):
    name = "PostgreSQL"

    def sql(self, statement: str) -> list[bytes]:
        target = f"host={self.host} user=postgres password=change-me connect_timeout=30"
        return output(INSTALLED / "postgresql/bin/psql", target, "--no-psqlrc", "--no-align", "--tuples-only", "--command", statement).splitlines()

    def prepare(self) -> None:
        self.sql("create table rows (number int primary key, value text)")

    def write(self, number: int) -> None:
        self.sql(f"insert into rows values ({number}, '{self.value(number).decode()}')")

    def read(self, numbers: list[int]) -> dict[int, bytes]:
        return {int(number): value for number, value in (row.split(b"|") for row in self.sql("select * from rows"))}


class Patroni(Application):
    program = "patroni"
    needs: ClassVar[dict[str, str]] = {"patroni": "patroni/bin/patroni", "postgres": "postgresql/bin/postgres"}
    store_file: ClassVar[str]

    def __init__(self, hosts: list[Host]) -> None:
        super().__init__(hosts)
        self.primary, self.replica = hosts
        self.writer = Writer(Table, Path(), lambda: [self.primary.address])

    def members(self) -> dict[str, tuple[str, str, int | None]]:
        members = call("GET", f"http://{self.primary.address}:8008/cluster")["members"]
        return {member["name"]: (member["role"], member["state"], member.get("timeline")) for member in members}

    def start_member(self, host: Host, name: str) -> None:
        host.path("/var/lib/patroni").mkdir()
        text = configuration("patroni.yml", host).replace("db1", name) + configuration(self.store_file, host) + NO_WATCHDOG
        path = f"PATH={INSTALLED}/postgresql/bin:$PATH"
        self.launch(host, "patroni.yml", text, f"{AS_NOBODY} env {path} {INSTALLED}/patroni/bin/patroni /etc/patroni/patroni.yml")

    def start(self) -> None:
        self.start_member(self.primary, "db1")
        self.wait_until("a primary", lambda: self.members() == {"db1": ("leader", "running", 1)})
        self.start_member(self.replica, "db2")
        self.wait_until("a replica", self.is_as_at_first)
        Table(Path(), self.primary.address).prepare()
        self.writer.start()

    def is_as_at_first(self) -> bool:
        return self.members() == {"db1": ("leader", "running", 1), "db2": ("replica", "streaming", 1)}

    def check_undisturbed(self) -> None:
        self.writer.wait_for_progress()
        self.wait_until("the same primary and timeline", self.is_as_at_first)
        assert not self.writer.errors, self.writer.errors

    def finish(self) -> str:
        self.check_undisturbed()
        self.writer.stop()
        self.primary.type(f"{INSTALLED}/patroni/bin/patronictl -c /etc/patroni/patroni.yml switchover --leader db1 --candidate db2 <<<$'now\\ny'")
        self.wait_until("the switchover", lambda: self.members() == {"db1": ("replica", "streaming", 2), "db2": ("leader", "running", 2)})
        lost = self.writer.missing(self.replica.address, self.writer.acknowledged)
        assert not lost, f"the new primary lacks the rows {lost}"
        return f"no demotion and no failed insert; after a switchover, the new primary has all {len(self.writer.acknowledged)} rows"


class PatroniOnEtcd(Patroni):
    name = "Patroni on etcd"
    user = "orders"
    store_file = "patroni-etcd.yml"


class PatroniOnZooKeeper(Patroni):
    name = "Patroni on ZooKeeper"
    user = "billing"
    store_file = "patroni-zookeeper.yml"
