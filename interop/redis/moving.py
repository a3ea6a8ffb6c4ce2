"""Moves data between a real Redis and Quorate, and runs `quorate bench` and `quorate verify` against that Redis.

    moving.py --quorate target/release/quorate

Ends with `N passed, M failed`.
"""

import argparse
import json
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from dataset import QuorateCluster, Record, dataset, quorate, real_redis, send

WRITES, READS = dataset("moved_")
KEYS = 17


def save_dataset(place: Path) -> bytes:
    """Writes dump.rdb, and returns Redis' replies to the reads."""
    with real_redis(place) as source:
        send(source, [*WRITES, "SAVE"])
        return send(source, READS)


def a_file_moves_in_and_out_again(binary: str, place: Path) -> None:
    expected, dump, backup = save_dataset(place), place / "dump.rdb", place / "backup"
    report = json.loads(quorate(binary, "import", "redis", "--json", "--from", dump, "--to", *(place / f"data/n{i}" for i in (1, 2, 3))))
    assert (report["keys"], report["libraries"]) == (KEYS, 1), report
    with QuorateCluster(binary, 3, str(place)) as cluster:
        nodes = cluster.members()
        assert [send(node["redis"], READS) for node in nodes.values()] == [expected] * 3
        send(nodes[1]["redis"], ["SET added later"])
        quorate(binary, "backup", "--admin", nodes[2]["admin"], "--to", backup)
        assert "overwrite the backup" in quorate(binary, "export", "redis", "--from", backup, "--to", backup, code=64)
        for source in (["--admin", nodes[3]["admin"]], ["--from", str(backup)]):
            dump.unlink()
            quorate(binary, "export", "redis", *source, "--to", dump)
            with real_redis(place) as target:
                assert send(target, [*READS, "GET added"]) == expected + b"$5\r\nlater\r\n"
        send(nodes[1]["redis"], ["SETRANGE large 5000000 end"])
        subprocess.run(["redis-cli", "-u", f"redis://{nodes[2]['redis']}", "--rdb", dump], check=True, capture_output=True, timeout=120)
        with real_redis(place) as target:
            assert send(target, [*READS, "STRLEN large"]) == expected + b":5000003\r\n"


def a_running_server_is_copied_with_and_without_its_disk(binary: str, place: Path) -> None:
    expected = save_dataset(place)
    for diskless in ("yes", "no"):
        with real_redis(place, "--repl-diskless-sync", diskless, "--repl-diskless-sync-delay", "2") as source:
            send(source, ["CONFIG SET rdbcompression no", "SETRANGE large 3000000 end"])
            quorate(binary, "import", "redis", "--live", source, "--to", place / diskless / "data/n1")
        with QuorateCluster(binary, 1, str(place / diskless)) as cluster:
            assert send(cluster.members()[1]["redis"], [*READS, "STRLEN large"]) == expected + b":3000003\r\n"


def a_copy_uses_tls_and_passwords(binary: str, place: Path) -> None:
    save_dataset(place)
    quorate(binary, "certs", "--dir", place / "certs")
    options = "--tls-cert-file certs/n1.pem --tls-key-file certs/n1.key --tls-auth-clients no --requirepass secret --user mover on >own +sync"
    with real_redis(place, *options.split(), port_option="--tls-port") as source:
        for login, code, text in (
            ({}, 69, "NOAUTH"),
            ({"REDISCLI_AUTH": "guess"}, 69, "WRONGPASS"),
            ({"REDISCLI_AUTH": "secret"}, 0, f"{KEYS} keys"),
            ({"REDISCLI_AUTH": "own", "QUORATE_REDIS_USER": "mover"}, 0, f"{KEYS} keys"),
        ):
            env = {"QUORATE_ADMIN_CA": str(place / "certs/ca.pem"), **login}
            assert text in quorate(binary, "import", "redis", "--live", source, "--tls", code=code, env=env)


def other_imports_take_a_file_along(binary: str, place: Path) -> None:
    expected, files = save_dataset(place), Path(__file__).resolve().parents[2] / "crates/quorate/tests/import"
    for system, source in (("etcd", [f"{files}/etcd"]), ("zookeeper", [f"{files}/zookeeper/data", f"--log-from={files}/zookeeper/logs"])):
        quorate(binary, "import", system, "--from", *source, "--redis", place / "dump.rdb", "--to", place / system / "data/n1")
        with QuorateCluster(binary, 1, str(place / system)) as cluster:
            assert send(cluster.members()[1]["redis"], READS) == expected


def expired_keys_are_dropped(binary: str, place: Path) -> None:
    with real_redis(place, "--enable-debug-command", "local") as source:
        send(source, ["DEBUG SET-ACTIVE-EXPIRE 0", "SET kept 1", "SET brief 1 PX 50", "SAVE"])
    time.sleep(0.1)
    report = json.loads(quorate(binary, "import", "redis", "--json", "--from", place / "dump.rdb"))
    assert (report["keys"], report["expired"], report["cluster"]) == (1, 1, None), report


def a_bad_file_creates_nothing(binary: str, place: Path) -> None:
    save_dataset(place)
    dump = place / "dump.rdb"
    good = dump.read_bytes()
    with real_redis(place, "--databases", "17") as source:
        send(source, ["SELECT 16", "SET far away", "SAVE"])
    for content, text in (
        (dump.read_bytes(), "database 16"),
        (good[:-20], "ends too early"),
        (good.replace(b"elsewhere", b"somewhere"), "wrong checksum"),
        (good + b"*1\r\n$8\r\nFLUSHALL\r\n", "append-only file"),
        (b"port 6379\n", "not an RDB file"),
    ):
        dump.write_bytes(content)
        assert text in quorate(binary, "import", "redis", "--from", dump, "--to", place / "n1", code=65), text
        assert not (place / "n1").exists()


def the_benchmark_counts_what_redis_counts(binary: str, place: Path) -> None:
    with real_redis(place) as server:
        options = f"bench redis --servers {server} --clients 2 --pipeline 10 --rate 1000 --seconds 1 --warmup 0 --wait 0 --json".split()
        report = json.loads(quorate(binary, *options, "--keys", "5000", "--fill", "--reads", "100"))
        calls = dict(re.findall(r"cmdstat_(\w+):calls=(\d+)", send(server, ["INFO commandstats"]).decode()))
        assert 0 < report["operations"] <= int(calls["get"]) == 10 * int(calls["wait"]) <= 1020, (report, calls)
        assert send(server, ["DBSIZE", "STRLEN quorate-bench/00004999", "CONFIG SET min-replicas-to-write 1"]) == b":5000\r\n:100\r\n+OK\r\n"
        assert json.loads(quorate(binary, *options, code=1))["operations"] == 0


def verify_passes_one_redis_and_fails_two_unrelated_ones(binary: str, place: Path) -> None:
    with real_redis(place) as one, real_redis(place) as other:
        verify = ["verify", "--api", "redis", "--seconds", "1", "--servers"]
        assert quorate(binary, *verify, one).count("kept") == 2
        assert send(one, ["DBSIZE"]) == b":0\r\n"
        assert quorate(binary, *verify, f"{one},{other}", code=1).count("BROKEN") == 2


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    binary, record = parser.parse_args().quorate, Record()
    for case in (
        a_file_moves_in_and_out_again,
        a_running_server_is_copied_with_and_without_its_disk,
        a_copy_uses_tls_and_passwords,
        other_imports_take_a_file_along,
        expired_keys_are_dropped,
        a_bad_file_creates_nothing,
        the_benchmark_counts_what_redis_counts,
        verify_passes_one_redis_and_fails_two_unrelated_ones,
    ):
        with tempfile.TemporaryDirectory(prefix="quorate-moving-") as place:
            record.case(case.__name__.replace("_", " "), case, binary, Path(place))
    return int(record.close())


sys.exit(main())
