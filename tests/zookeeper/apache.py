"""Apache ZooKeeper from Debian's package: a source for imports, and a reference for our own tests. It needs `tools.ZKCLI`."""

import os
import tempfile
from pathlib import Path
from typing import Self

from tests.harness import ROOT, processes, run
from tests.harness.network import is_free


class Apache:
    """An ensemble on loopback, which `User()` can talk to. `snap_count` transactions make a snapshot due."""

    def __init__(self, servers: int = 1, snap_count: int = 100_000) -> None:
        self.dir, self.snap_count = Path(tempfile.mkdtemp(prefix="apache-")), snap_count
        self.base = next(port for port in range(20000, 26000, 100) if is_free(port + 1))
        self.hosts = [f"127.0.0.1:{self.base + id}" for id in range(1, servers + 1)]
        # Those of the first server.
        self.host, self.data = self.hosts[0], self.dir / "1/data"

    def start(self) -> None:
        options = f"-XX:TieredStopAtLevel=1 -Dzookeeper.snapCount={self.snap_count} -Dzookeeper.preAllocSize=64"
        variables = os.environ | {"ZK_HEAP": "-Xmx512m", "ZK_JAVA_OPTS": options}
        run(ROOT / "bench/rivals/zk-ensemble.sh", "start", self.dir, self.base, len(self.hosts), env=variables)

    def pids(self) -> list[int]:
        return [int(file.read_text()) for file in self.dir.glob("*/pid")]

    def kill(self) -> None:
        processes.kill(*self.pids())
        for file in self.dir.glob("*/pid"):
            file.unlink()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
