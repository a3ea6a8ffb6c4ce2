"""The Redis service on three hosts: durability, damaged disks, Sentinel, passwords, TLS and limits.

    serving.py --quorate target/release/quorate

Ends with `N passed, M failed`.
"""

import argparse
import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

import redis
from hosts import IDS, Hosts, Record, wait_until


def expect_error(text: str, call: Callable[[], object]) -> None:
    try:
        outcome = f"no error, but {call()!r}"
    except redis.RedisError as error:
        outcome = f"{type(error).__name__}: {error}"
    assert text in outcome, outcome


def first_write(hosts: Hosts, durability: str = "always") -> list[int]:
    hosts.create(f'allow_anonymous = true\ndurability = "{durability}"')
    hosts.client(1).set("greeting", "hello")
    return hosts.chain()


def an_unused_service_has_no_files_and_no_view(hosts: Hosts) -> None:
    hosts.create()
    assert [(hosts.status(i)["redis"]["state"], hosts.status(i)["views"]) for i in IDS] == [("unused", [])] * 3
    assert not list(hosts.folder.glob("*/redis"))
    assert all(hosts.status(i)["redis"]["pid"] is None for i in IDS)


def every_replica_syncs_before_the_reply(hosts: Hosts) -> None:
    """One tracer orders the system calls of all nodes. It slows the syncs, so an early reply would overtake them."""
    client, trace = hosts.client(first_write(hosts)[1]), hosts.folder / "trace"
    client.ping()
    pids = [f"-p{hosts.status(i)['redis']['pid']}" for i in IDS]
    options = ["-f", "-s4096", "-etrace=pwrite64,fdatasync,sendto", "-einject=fdatasync:delay_enter=30000", f"-o{trace}"]
    with subprocess.Popen(["strace", *options, *pids], stderr=subprocess.PIPE) as tracer:
        assert tracer.stderr and all(b"attached" in tracer.stderr.readline() for _ in IDS)
        client.incrby("traced-key", 31415926)
        client.ping()
        tracer.terminate()
    before, reply, _ = trace.read_text().partition(r'":31415926\r\n"')
    synced = re.findall(r"^(\d+) +pwrite64.*traced-key(?=(?:.*\n)+\1 .*fdatasync.*= 0)", before, re.MULTILINE)
    assert reply and len(set(synced)) == len(IDS), before[-3000:]


def large_values_and_pipelines_pass(hosts: Hosts) -> None:
    hosts.chain()
    value = bytes(range(256)) * (16 << 12)
    hosts.client(2).set("large", value)
    pipeline = hosts.client(3).pipeline(transaction=False)
    for _ in range(10):
        pipeline.get("large")
    for _ in range(20_000):
        pipeline.incr("counter")
    assert pipeline.execute() == [value] * 10 + list(range(1, 20_001))


def a_half_closed_connection_is_answered(hosts: Hosts) -> None:
    with socket.create_connection((hosts.address(1), 6379), timeout=30) as stream:
        stream.sendall(b"SET half 1\r\nGET half\r\n")
        stream.shutdown(socket.SHUT_WR)
        assert stream.makefile("rb").read() == b"+OK\r\n$1\r\n1\r\n"


def the_default_benchmark_ends_without_an_error(hosts: Hosts) -> None:
    done = subprocess.run(["redis-benchmark", "-h", hosts.address(2), "-n", "1000", "-q"], capture_output=True, timeout=300, check=True)
    assert b"MSET" in done.stdout and not done.stderr, done.stderr


def a_sentinel_client_follows_the_head(hosts: Hosts) -> None:
    head, middle, tail = hosts.chain()
    sentinel = redis.Sentinel([(hosts.address(i), 26379) for i in IDS], socket_timeout=10)
    assert sentinel.discover_master("mymaster") == (hosts.address(head), 6379)
    news = hosts.client(tail, port=26379).pubsub(ignore_subscribe_messages=True)
    news.subscribe("+switch-master")
    hosts.kill(head)
    assert next(news.listen())["data"].decode() == f"mymaster {hosts.address(head)} 6379 {hosts.address(middle)} 6379"
    wait_until("the new head", lambda: sentinel.discover_master("mymaster")[0] == hosts.address(middle))
    assert sentinel.master_for("mymaster").get("greeting") == b"hello"
    hosts.start(head)


def one_good_disk_restores_a_damaged_and_an_empty_one(hosts: Hosts) -> None:
    head, middle, _ = first_write(hosts)
    hosts.kill(*IDS)
    shutil.rmtree(hosts.folder / f"n{head}/redis")
    for snapshot in (hosts.folder / f"n{middle}/redis/log").glob("*.snap"):
        snapshot.write_bytes(snapshot.read_bytes()[:-40] + b"x" * 40)
    for segment in (hosts.folder / f"n{middle}/redis/log").glob("*.log"):
        segment.write_bytes(segment.read_bytes().replace(b"hello", b"jello"))
    hosts.start(*IDS)
    hosts.chain()
    assert [hosts.client(i).get("greeting") for i in IDS] == [b"hello"] * 3


def everysec_keeps_everything_at_a_graceful_stop(hosts: Hosts) -> None:
    first_write(hosts, "everysec")
    hosts.client(2).set("last", "word")
    hosts.kill(*IDS, how=signal.SIGTERM)
    hosts.start(*IDS)
    hosts.chain()
    assert hosts.client(3).mget("greeting", "last") == [b"hello", b"word"]


def memory_survives_one_death_and_restarts_after_all(hosts: Hosts) -> None:
    """The replicas' snapshots differ in age, so a replica may be ahead of the one that restarts the chain."""
    head, *_ = first_write(hosts, "memory")
    hosts.client(head).set("last", "word")
    hosts.kill(head)
    hosts.start(head)
    hosts.chain()
    assert hosts.client(head).get("last") == b"word"
    hosts.kill(*IDS)
    hosts.start(*IDS)
    hosts.chain()
    assert len({hosts.client(i).get("last") for i in IDS}) == 1
    assert [hosts.client(i).incr("again") for i in IDS] == [1, 2, 3]


def other_hosts_need_a_password(hosts: Hosts) -> None:
    hosts.create("")
    expect_error("DENIED", hosts.client(1).ping)


def tls_and_the_password_are_enforced(hosts: Hosts) -> None:
    keys = Path(tempfile.mkdtemp())
    hosts.quorate("certs", "--dir", str(keys), "--hosts", ",".join(map(hosts.address, IDS)))
    (keys / "password").write_bytes("\ufeffopen sesame\r\n".encode())
    clients, members = (f'certificate = "{keys}/{name}.pem"\nkey = "{keys}/{name}.key"\n' for name in ("n{i}", "n{i}-member"))
    members += f'ca = "{keys}/members-ca.pem"'
    hosts.create(f'password_file = "{keys}/password"\n[redis.tls]\nclient_certificate = "none"\n{clients}[member_tls]\n{members}')
    good, wrong, none = (hosts.client(1, ssl=True, ssl_ca_certs=f"{keys}/ca.pem", password=it) for it in ("open sesame", "guess", None))
    assert good.set("secret", b"x" * 1_000_000) and good.get("secret") == b"x" * 1_000_000
    hosts.chain()
    expect_error("AuthenticationError", wrong.ping)
    expect_error("AuthenticationError", none.ping)
    expect_error("Error", hosts.client(1, password="open sesame").ping)


def a_new_redis_process_gets_the_last_valid_certificates(hosts: Hosts) -> None:
    keys, renewed = Path(tempfile.mkdtemp()), Path(tempfile.mkdtemp())
    for folder in (keys, renewed):
        hosts.quorate("certs", "--dir", str(folder), "--hosts", ",".join(map(hosts.address, IDS)))
    hosts.create(f'[redis.tls]\ncertificate = "{keys}/n{{i}}.pem"\nkey = "{keys}/n{{i}}.key"\nca = "{keys}/ca.pem"')

    def process_id(authority: Path) -> int | None:
        client = hosts.client(1, ssl=True, ssl_ca_certs=f"{authority}/ca.pem", ssl_certfile=f"{keys}/client.pem", ssl_keyfile=f"{keys}/client.key")
        with contextlib.suppress(redis.RedisError):
            return int(client.info()["process_id"])
        return None

    pid = wait_until("a client being served", lambda: process_id(keys))
    expect_error("Error", hosts.client(1, ssl=True, ssl_ca_certs=f"{keys}/ca.pem").ping)
    for name in ("n1.pem", "n1.key"):
        (keys / name).write_bytes((renewed / name).read_bytes())
    hosts.processes[1].send_signal(signal.SIGHUP)
    assert wait_until("the new certificate", lambda: process_id(renewed)) == pid
    (keys / "n1.key").write_text("half a key")
    os.kill(pid, signal.SIGKILL)
    wait_until("a new process with that certificate", lambda: process_id(renewed) not in (None, pid))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    hosts, record = Hosts(parser.parse_args().quorate), Record()
    for case in (
        an_unused_service_has_no_files_and_no_view,
        every_replica_syncs_before_the_reply,
        large_values_and_pipelines_pass,
        a_half_closed_connection_is_answered,
        the_default_benchmark_ends_without_an_error,
        a_sentinel_client_follows_the_head,
        one_good_disk_restores_a_damaged_and_an_empty_one,
        everysec_keeps_everything_at_a_graceful_stop,
        memory_survives_one_death_and_restarts_after_all,
        other_hosts_need_a_password,
        tls_and_the_password_are_enforced,
        a_new_redis_process_gets_the_last_valid_certificates,
    ):
        failures = len(record.failed)
        record.case(case.__name__.replace("_", " "), case, hosts)
        if len(record.failed) > failures:
            print(hosts.logs())
    return int(record.close())


sys.exit(main())
