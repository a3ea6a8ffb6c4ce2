"""What every act works with: the cluster, and the user `shop`, who writes with every protocol."""

from stores import GRANTS, PROTOCOLS
from writers import Writer
from year_cluster import YearCluster


class Year:
    def __init__(self, cluster: YearCluster) -> None:
        self.cluster = cluster
        self.note = cluster.transcript.note
        self.workstation = cluster.workstation
        self.writers = [Writer(kind, self.workstation.home / "shop", self.addresses) for kind in PROTOCOLS]

    def addresses(self) -> list[str]:
        return [host.address for host in list(self.cluster.voters.values())]

    def begin(self) -> None:
        self.cluster.create()
        self.cluster.admin(f"user add shop {GRANTS}")
        self.cluster.seat.send("shop", self.workstation)
        for writer in self.writers:
            with writer.connect(self.cluster.seat.address) as store:
                store.prepare()
            assert writer.missing(self.cluster.seat.address, [0]) == [0], f"the drill would not notice a loss in {writer.kind.name}"
            writer.start()

    def check(self) -> str:
        """The cluster must become healthy, take writes, and have all that it has acknowledged."""
        self.cluster.wait_until_healthy()
        counts = ", ".join(writer.read_back() for writer in self.writers)
        self.note(f"`quorate status --strict` succeeds. Every acknowledged write was read back: {counts}")
        self.note("requests that have failed so far: " + ", ".join(f"{writer.kind.name} {len(writer.errors)}" for writer in self.writers))
        return counts
