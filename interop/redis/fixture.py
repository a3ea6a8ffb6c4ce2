"""Writes the files with which `cargo test` checks that later builds read this build's Redis data.

    fixture.py --quorate target/release/quorate --to crates/quorate/tests/redis-formats/VERSION

`n1` is a data directory with a view, and with every type of data both in a snapshot and in the log after it.
`whole.backup` has the same data. `reads` are commands, and `replies` is what this build answered. All are compressed.
"""

import argparse
import contextlib
import gzip
import hashlib
import tempfile
from pathlib import Path

import redis
from dataset import QuorateCluster, dataset, quorate, send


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


def make(binary: str, place: Path) -> dict[str, bytes]:
    config, backup = place / "small.toml", place / "backup"
    config.write_text("segment_bytes = 65536\nlog_reserve_bytes = 65536\n")
    with QuorateCluster(binary, 1, str(place), str(config)) as cluster:
        node = cluster.members()[1]
        reads = fill(node["redis"], "snapshot_")
        quorate(binary, "backup", "--admin", node["admin"], "--to", backup)  # takes a snapshot
        reads += fill(node["redis"], "log_")
        replies = send(node["redis"], reads)
        cluster.stop_all()
        paths = [path for path in place.glob("data/n1/**/*") if path.is_file() and path.name not in ("lock", "node.log", "serve.toml")]
        files = {str(path.relative_to(cluster.data)): path.read_bytes() for path in paths}
        cluster.start_all()
        quorate(binary, "backup", "--admin", node["admin"], "--to", backup)
    return files | {"whole.backup": backup.read_bytes(), "reads": "\r\n".join(reads).encode(), "replies": replies}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--to", required=True, type=Path, help="a directory that does not exist yet")
    args = parser.parse_args()
    args.to.mkdir(parents=True)
    with tempfile.TemporaryDirectory(prefix="quorate-fixture-") as place:
        for name, content in make(args.quorate, Path(place)).items():
            path = args.to / f"{name}.gz"
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(gzip.compress(content, mtime=0))


main()
