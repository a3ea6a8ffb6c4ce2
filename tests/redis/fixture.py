"""Writes the files with which `cargo test` checks that later builds read this build's Redis data.

    QUORATE_BINARY=target/release/quorate python -m tests.redis.fixture crates/quorate/tests/redis-formats/VERSION

`n1` is a data directory with a view, and with every type of data both in a snapshot and in the log after it.
`whole.backup` has the same data. `reads` are commands, and `replies` is what this build answered. All are compressed.
"""

import contextlib
import gzip
import hashlib
import sys
from pathlib import Path

import redis

from tests.harness import LocalCluster, verdict

from .dataset import dataset, send


def fill(address: str, prefix: str) -> list[str]:
    """Adds what an RDB file cannot hold to the data set. Returns the reads."""
    writes, reads = dataset(prefix)
    script, once = f"return '{prefix}'", f"QUORATE ONCE {prefix} 1 INCR {prefix}once"
    writes += [f'SCRIPT LOAD "{script}"', f"ACL SETUSER {prefix} on >secret ~* +get", "CONFIG SET maxmemory 1gb", once]
    writes += [f"WATCH {prefix}queued", "MULTI", f"INCR {prefix}queued", "EXEC"]
    reads += [f"EVALSHA {hashlib.sha1(script.encode()).hexdigest()} 0", f"ACL GETUSER {prefix}", "CONFIG GET maxmemory"]
    # A build with a budget of steps stops the first script halfway. Later builds must replay its log with that result.
    scripts = ["for i = 1, 3000 do redis.call('INCR', KEYS[1]) end", "redis.call('APPEND', KEYS[1], math.random(1e9))"]
    scripts += ["for name in pairs({a = 1, bb = 2, ccc = 3, [4] = 4}) do redis.call('APPEND', KEYS[1], name) end"]
    send(address, [*writes, "CONFIG SET script-max-steps 100000"])
    with redis.Redis.from_url(f"redis://{address}") as client:
        for text in scripts:
            with contextlib.suppress(redis.ResponseError):
                client.eval(text, 1, f"{prefix}scripted")
    return [*reads, f"GET {prefix}scripted", f"MGET {prefix}once {prefix}queued"]


def make() -> dict[str, bytes]:
    """The files' reader starts them with `quorate up`, so that command writes them too."""
    with verdict.judged(), LocalCluster(1, config={"segment_bytes": 65536, "log_reserve_bytes": 65536}, compare_digests=False) as cluster:
        node, backup = cluster[1], cluster.dir / "backup"
        reads = fill(node.address("redis"), "snapshot_")
        cluster.quorate(f"backup --to {backup}")  # takes a snapshot
        reads += fill(node.address("redis"), "log_")
        replies = send(node, reads)
        cluster.down()
        paths = [path for path in node.dir.rglob("*") if path.is_file() and path.name not in ("lock", "node.log", "serve.toml")]
        files = {str(path.relative_to(cluster.data_dir)): path.read_bytes() for path in paths}
        cluster.up()
        cluster.quorate(f"backup --to {backup}")
        return files | {"whole.backup": backup.read_bytes(), "reads": "\r\n".join(reads).encode(), "replies": replies}


def write(folder: Path) -> None:
    folder.mkdir(parents=True)
    for name, content in make().items():
        path = folder / f"{name}.gz"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(gzip.compress(content, mtime=0))


if __name__ == "__main__":
    if len(sys.argv) != 2 or sys.argv[1].startswith("-"):
        sys.exit(__doc__)
    write(Path(sys.argv[1]))
