"""A rolling restart under 1,000 writes a second, or as many as the machine can do."""

import functools
import itertools
import time
from collections.abc import Callable
from typing import Any

from kazoo.exceptions import BadVersionError, ConnectionClosedError, ConnectionLoss

from tests.harness import PATIENCE_S, Node, Nodes, eventually, step, wait_until
from tests.workloads import Client
from tests.zookeeper.recipes import Recipes, Sessions
from tests.zookeeper.wire import four_letter_word

WRITES_PER_S, BURST, BURSTS_PER_ROUND = 1000, 5, 20
# After a pause, a client catches up with at most so much.
BEHIND_S_MAX = 0.25


class SteadyWriters(Sessions):
    """Write n of a client names the version n - 1 that it replaces. So a lost or doubled write causes a refusal, or shows in the version."""

    def begin(self) -> None:
        # When each write of each client was acknowledged.
        self.acknowledged: list[list[float]] = [[] for _ in self.clients]
        for client in self.clients:
            client.connection.create(f"{self.root}/{client.number}", b"0")

    def compete(self, client: Client) -> None:
        times, due = self.acknowledged[client.number], time.monotonic()
        super().compete(client)
        for _ in range(BURSTS_PER_ROUND):
            done = self.send_burst(client.connection, f"{self.root}/{client.number}", len(times))
            times += [time.monotonic()] * (done - len(times))
            due = max(due + len(self.clients) * BURST / WRITES_PER_S, time.monotonic() - BEHIND_S_MAX)
            time.sleep(max(0, due - time.monotonic()))

    def send_burst(self, session: Any, path: str, done: int) -> int:
        """Returns the last write that has taken effect."""
        last, is_broken = done + BURST, False
        for number, reply in [(it, session.set_async(path, b"%d" % it, version=it - 1)) for it in range(done + 1, last + 1)]:
            try:
                assert reply.get(timeout=PATIENCE_S).version == number, f"write {number} of {path} has made another version"
                done = number
            except (ConnectionLoss, ConnectionClosedError):
                is_broken = True
            except BadVersionError:
                assert is_broken, f"a write of {path} before {number} is lost, or has taken effect twice"
        if not is_broken:
            return done
        data, stat = session.retry(session.get, path)
        assert done <= stat.version == int(data) <= last, f"write {done} of {path} was acknowledged, and version {stat.version} holds {data}"
        return int(data)

    def verify_at(self, reader: Any) -> None:
        super().verify_at(reader)
        for number, times in enumerate(self.acknowledged):
            data, stat = reader.get(f"{self.root}/{number}")
            assert int(data) == stat.version == len(times), f"{len(times)} writes were acknowledged, and version {stat.version} holds {data}"


def restart_under_load(cluster: Nodes, restart: Callable[[Node], object] = Node.restart) -> float:
    """Restarts the leader last. Returns the longest time for which any client had no write acknowledged."""
    with Recipes(cluster) as recipes, SteadyWriters(cluster, nodes=cluster.voters * 3, pause_s=0) as writers:
        began, leader = time.monotonic(), wait_until("a leader", lambda: next(filter(leads, cluster), None))
        for node in *cluster.others(leader), leader:
            with step(f"{node} restarts"):
                restart(node)
                eventually(functools.partial(node.get, "/health"))
                writers.wait_for_progress()
                recipes.wait_for_progress()
    gap_s = max(later - earlier for times in writers.acknowledged for earlier, later in itertools.pairwise(times) if later > began)
    print(f"{sum(map(len, writers.acknowledged))} writes, longest gap {gap_s:.3f} s")
    return gap_s


def leads(node: Node) -> bool:
    return "Mode: leader" in four_letter_word(node.cluster.admin, node, "srvr")
