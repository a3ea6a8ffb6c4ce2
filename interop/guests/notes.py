"""Takes the example on axum and SQLite through a kill, a power failure and an upgrade. It builds the example first.

The script ends with `N passed, M failed`.
"""

import contextlib
import json
import sqlite3
import sys
import threading
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

from guest_cluster import IDS, GuestCluster, Record, arguments, wait_until
from solo_guest import build

PORT = 7100


class Writer(threading.Thread):
    """Stores notes until its one connection breaks."""

    def __init__(self, cluster: GuestCluster, acknowledged: dict[int, str]) -> None:
        super().__init__(daemon=True)
        self.primary, self.acknowledged = cluster.protected("notes")["primary"], acknowledged
        self.connection = HTTPConnection(cluster.address(self.primary % 3 + 1), PORT, timeout=60)

    def ask(self, method: str, path: str, body: str | None = None) -> Any:
        self.connection.request(method, path, body)
        return json.load(self.connection.getresponse())

    def run(self) -> None:
        with contextlib.suppress(OSError, HTTPException):
            while True:
                note = self.ask("POST", "/notes", f"note number{len(self.acknowledged)}")
                assert self.acknowledged.setdefault(note["id"], note["text"]) == note["text"], "an id was given out twice"

    def advance(self) -> None:
        before = len(self.acknowledged)
        wait_until("more notes", lambda: len(self.acknowledged) > before + 50, 60)


def story(cluster: GuestCluster, module: Path) -> str:
    acknowledged: dict[int, str] = {}
    (writer := Writer(cluster, acknowledged)).start()
    writer.advance()
    with cluster.fault("kill -9", writer.primary):
        writer.advance()
    cluster.protected("notes")
    cluster.black_out()
    writer.join()
    cluster.start(*IDS)
    (writer := Writer(cluster, acknowledged)).start()
    writer.advance()
    # A custom section gives the module another hash.
    (newer := cluster.scratch / "newer.wasm").write_bytes(module.read_bytes() + b"\0\3\2v2")
    cluster.guest("upgrade", "notes", newer)
    writer.join()
    assert [note["text"] for note in Writer(cluster, {}).ask("GET", "/search/number7")] == ["note number7"]
    cluster.guest("cp", "notes:/", cluster.scratch / "copy")
    database = sqlite3.connect(cluster.scratch / "copy/notes.db")
    assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    assert acknowledged.items() <= set(database.execute("SELECT id, text FROM notes"))
    report = cluster.protected("notes")
    assert report["crashes"] == 0 and not any("differed" in log.read_text() for log in cluster.folder.glob("*.log"))
    return f"{len(acknowledged)} notes, {report['failovers']} failovers, {report['recoveries']} recoveries"


def main() -> int:
    options, module = arguments(__doc__).parse_args(), Path(build("notes"))
    cluster, record = GuestCluster(options), Record()
    cluster.use_volatile_disks()
    cluster.found()
    cluster.guest("run", "notes", module, "--port", PORT, "--restart", "on-failure")
    record.case("every acknowledged note survives", story, cluster, module)
    return int(record.close())


sys.exit(main())
