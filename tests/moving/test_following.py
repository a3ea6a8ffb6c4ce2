"""`import redis --live` asks what its source is, and `--follow` ends with all that the source holds."""

import contextlib
import itertools
import re
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness import QUORATE, Cluster, LocalCluster, User, tools, wait_until
from tests.redis.chains import instances
from tests.redis.dataset import SERVERS, SETUP_SERVERS, real_redis
from tests.redis.loads import repeating

from .traffic import Traffic, check_equal

pytestmark = pytest.mark.needs(tools.REDIS)

VERSIONS = [pytest.param(name, marks=[pytest.mark.long, pytest.mark.needs(SETUP_SERVERS)]) for name in SERVERS]
# Each is in the slots of another primary.
TAGS = {"{b}": range(5461), "{c}": range(5461, 10923), "{a}": range(10923, 16384)}


class Server:
    def __init__(self, address: str) -> None:
        self.address = address
        self.host, self.port = address.split(":")
        self.client = self.connect()

    def connect(self) -> Any:
        return User().redis(self.address, protocol=2)

    def flush_all(self) -> None:
        """FLUSHALL kills the child that has sent a snapshot, and Redis then drops the replica that it was for."""
        wait_until("the end of the transfer", lambda: not self.client.info()["rdb_bgsave_in_progress"])
        self.client.flushall()


class Servers(contextlib.ExitStack):
    """Starts real servers, each in its own directory."""

    def __init__(self, place: Path) -> None:
        super().__init__()
        self.place, self.count, self.program = place, 0, "redis-server"

    def start(self, *options: str) -> Server:
        self.count += 1
        (place := self.place / f"redis-{self.count}").mkdir()
        return Server(self.enter_context(real_redis(place, *options, program=self.program)))

    def replica_of(self, primary: Server, *options: str) -> Server:
        replica = self.start("--replicaof", primary.host, primary.port, *options)
        wait_until("the replica's link", lambda: replica.client.info()["master_link_status"] == "up")
        return replica

    def cluster(self) -> list[Server]:
        primaries = [self.start("--cluster-enabled", "yes") for _ in TAGS]
        for number, (primary, slots) in enumerate(zip(primaries, TAGS.values(), strict=True)):
            primary.client.execute_command("CLUSTER", "ADDSLOTS", *slots)
            primary.client.execute_command("CLUSTER", "SET-CONFIG-EPOCH", number + 1)
        for primary in primaries[1:]:
            primaries[0].client.execute_command("CLUSTER", "MEET", primary.host, primary.port)
        wait_until("the Redis Cluster", lambda: all(b"cluster_state:ok" in it.client.execute_command("CLUSTER", "INFO") for it in primaries))
        return primaries


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[Servers]:
    with Servers(tmp_path) as started:
        yield started


def follow(user: User, source: Server, arguments: str = "") -> subprocess.Popen[str]:
    process = user.spawn(f"{QUORATE} import redis --live {source.address} --follow {arguments}", stdin=subprocess.PIPE)
    assert process.stdout and "following" in (line := process.stdout.readline()), line + process.communicate()[0]
    return process


def cut_over(process: subprocess.Popen[str], code: int = 0) -> str:
    began = time.monotonic()
    output, _ = process.communicate("\n", timeout=120)
    assert process.returncode == code, output
    print(f"the cut-over takes {time.monotonic() - began:.2f} s")
    return output


def check_following(cluster: Cluster, servers: Servers, seed: int, role: str, fault: str, rounds: int) -> None:
    primary = servers.start()
    source = servers.replica_of(primary) if role == "replica" else primary
    first = cluster[1]
    with repeating(Traffic(primary.connect(), seed).send, pause_s=0.01, rounds=rounds) as wait_for_writes:
        process = follow(cluster.admin, source, "--instance app")
        wait_for_writes()
        first.kill() if fault == "kill" else first.signal(signal.SIGSTOP)
    assert f", a {role}\n" in cut_over(process)
    tolerance_ms = 1000 if "6.2" in servers.program else 0
    with cluster.admin.redis(cluster[2], "app", protocol=2) as copy:
        check_equal([primary.connect()], copy, tolerance_ms=tolerance_ms)
        # The frozen node still holds requests, which must not run again.
        first.start() if fault == "kill" else first.signal(signal.SIGCONT)
        cluster.wait_until_healthy()
        check_equal([primary.connect()], copy, tolerance_ms=tolerance_ms)


@pytest.mark.slow
def test_a_replica_is_followed_past_a_frozen_node(cluster, servers):
    check_following(cluster, servers, 1, "replica", "freeze", 30)


@pytest.mark.parametrize(("role", "fault"), [("primary", "freeze"), ("replica", "kill")])
@pytest.mark.parametrize("version", VERSIONS)
def test_every_version_is_followed_past_a_fault(cluster, servers, seed, scaled, version, role, fault):
    servers.program = SERVERS[version]
    check_following(cluster, servers, seed, role, fault, scaled(200))


def test_a_replica_is_followed_into_a_new_cluster(servers):
    cluster, primary = LocalCluster(1), servers.start()
    source, application = servers.replica_of(primary), User().redis(primary.address, db=3, single_connection_client=True)
    traffic = Traffic(primary.connect(), 2)
    application.set("chosen", "old")
    application.wait(1, 10_000)
    process = follow(cluster.admin, source, f"--to {cluster.data_dir}/n1")
    # No SELECT precedes this write in the replica's stream.
    application.set("chosen", "new")
    application.copy("chosen", "seen", destination_db=7)
    for _ in range(50):
        traffic.send()
    cut_over(process)
    with cluster:
        assert cluster.admin.redis(db=7).get("seen") == b"new"
        check_equal([primary.connect()], cluster.admin.redis(protocol=2))


@pytest.mark.parametrize("version", [None, *VERSIONS])
@pytest.mark.slow
def test_a_redis_cluster_moves_in_with_one_command(shared, servers, seed, version):
    servers.program = SERVERS.get(version, servers.program)
    primaries = servers.cluster()
    traffic = [Traffic(primary.connect(), seed if version else 3, tag).send for primary, tag in zip(primaries, TAGS, strict=True)]
    with repeating(*traffic, pause_s=0.02, rounds=15):
        process = follow(shared.admin, primaries[1], "--instance big --maxmemory 48M")
        if version != "redis-6.2":
            for primary in primaries:
                primary.client.function_load("#!lua name=late\nredis.register_function('seven', function() return 7 end)")
    assert "a cluster of 3 primaries" in cut_over(process)
    with shared.admin.redis(instance="big", protocol=2) as copy:
        assert version == "redis-6.2" or [copy.fcall("seven", 1, tag) for tag in TAGS] == [7] * 3
        check_equal([it.connect() for it in primaries], copy, (0,), 1000 if version == "redis-6.2" else 0)
    assert len(instances(shared)["big"]["shards"]) == 3
    shared.admin.request("DELETE", "/redis/instances/big").ok()


def test_what_one_primary_of_a_cluster_does_alone_is_refused(servers, tmp_path):
    user, (first, second, _) = User(home=tmp_path), servers.cluster()
    first.client.set("{b}", 1)
    second.client.set("{c}", 1)
    assert "redis     2 keys" in user.shell(f"{QUORATE} import redis --live {first.address}")
    process = follow(user, first)
    second.flush_all()
    assert "only one primary" in cut_over(process, 65)
    process = follow(user, first)
    first.client.execute_command("CLUSTER", "SETSLOT", 9, "MIGRATING", second.client.execute_command("CLUSTER", "MYID"))
    assert "migrating a slot" in cut_over(process, 65)
    user.fails(f"{QUORATE} import redis --live {second.address}", "migrating a slot", code=65)


def test_a_replica_that_has_lost_its_primary_needs_a_flag(servers, tmp_path):
    user, primary = User(home=tmp_path), servers.start()
    replica = servers.replica_of(primary)
    primary.client.set("early", 1)
    wait_until("the first write", lambda: replica.client.get("early"))
    strict, lenient = follow(user, replica), follow(user, replica, "--allow-incomplete")
    primary.client.execute_command("ACL", "SETUSER", "default", "-psync", "-sync")
    primary.client.client_kill_filter(_type="replica")
    wait_until("the loss of the link", lambda: replica.client.info()["master_link_status"] == "down")
    primary.client.set("late", 1)
    assert "it has lost its primary" in cut_over(strict, 65)
    assert "redis     1 keys" in cut_over(lenient)


def test_a_source_that_still_takes_writes_is_followed_further(servers, tmp_path):
    user, source = User(home=tmp_path), servers.start()
    numbers = itertools.count()
    with repeating(lambda: source.client.set(f"key:{next(numbers)}", 1), pause_s=0.005):
        cut_over(follow(user, source, "--allow-incomplete"))
        assert "still takes writes" in cut_over(follow(user, source), 65)
        process = follow(user, source)
        print(file=process.stdin, flush=True)
        assert 'still takes writes, such as "set key:' in process.stdout.readline()
    # Keys that expire are no writes.
    for number in range(100):
        source.client.set(f"brief:{number}", 1, px=10 * number + 1)
    kept = next(numbers)
    assert kept <= int(re.search(r"redis +(\d+) keys", cut_over(process))[1]) < kept + 100


def test_a_source_that_cannot_be_copied_whole_is_refused(shared, servers, tmp_path):
    primary = servers.start()
    writable = servers.replica_of(primary, "--replica-read-only", "no")
    shared.admin.fails(f"quorate import redis --live {writable.address} --follow --instance x", "writable replica", code=65)
    # The source has no password, so this would fail if it were sent the administrator's token.
    assert "a replica" in shared.admin.json(f"import redis --live {writable.address}")["source"]
    (tmp_path / "sentinel.conf").write_text(f"port 26999\nbind 127.0.0.1\ndir {tmp_path}\n")
    with subprocess.Popen(["redis-server", tmp_path / "sentinel.conf", "--sentinel"], stdout=subprocess.DEVNULL) as sentinel:
        try:
            wait_until("the refusal", lambda: "it is a Sentinel" in shared.admin.run("quorate import redis --live 127.0.0.1:26999").stderr)
        finally:
            sentinel.kill()
    assert "x" not in instances(shared)


@pytest.mark.parametrize(("info", "cause"), [
    ("redis_version:7.4.0\r\ndragonfly_version:df-v1.30.0", "it is Dragonfly"),
    ("redis_version:4.0.14", "it is Redis 4.0.14, and --follow needs 5"),
    ("version:1", "does not say that it is Redis"),
], ids=["another product", "an old version", "no version"])
def test_a_server_is_refused_for_what_it_says_of_itself(tmp_path, info, cause):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        process = User(home=tmp_path).spawn(f"{QUORATE} import redis --live 127.0.0.1:{listener.getsockname()[1]} --follow")
        with listener.accept()[0] as connection:
            assert b"INFO" in connection.recv(100)
            connection.sendall(f"${len(info)}\r\n{info}\r\n".encode())
            assert cause in process.communicate(timeout=30)[0] and process.returncode == 65


def test_a_key_that_the_source_keeps_alive_outlives_its_first_deadline(shared, servers):
    """The import is paused, so it applies the writes after that deadline."""
    source = servers.start("--repl-diskless-sync", "no")
    source.client.set("old", 1, px=600_000)
    process = follow(shared.admin, source, "--instance patient")
    process.send_signal(signal.SIGSTOP)
    source.client.pipeline().pexpire("old", 100).set("new", 1, px=100).incr("old").incr("new").persist("old").persist("new").execute()
    time.sleep(0.3)
    process.send_signal(signal.SIGCONT)
    cut_over(process)
    assert shared.admin.redis(instance="patient").mget("old", "new") == [b"2", b"2"]
    shared.admin.request("DELETE", "/redis/instances/patient").ok()


def test_one_server_is_followed_into_shards(shared, servers):
    source = servers.start()
    process = follow(shared.admin, source, "--instance wide --shards 2 --maxmemory 32M")
    source.client.set("gone", 1)
    source.flush_all()
    source.client.mset({"a": 1, "b": 2, "c": 3, "d": 4, "large": "x" * 3_000_000})
    source.client.delete("c", "d")
    source.client.set("larger", "y" * 4_000_000, pxat=32_503_680_000_000)
    # The import is no copy that a client may count on.
    assert source.client.wait(1, 300) == 0
    cut_over(process)
    with shared.admin.redis(instance="wide") as copy:
        assert {key: copy.get(key) for key in copy.scan_iter()} == {key: source.client.get(key) for key in source.client.scan_iter()}
        assert copy.pexpiretime("larger") == 32_503_680_000_000
    shared.admin.request("DELETE", "/redis/instances/wide").ok()
    source.client.delete("large", "larger")
    process = follow(shared.admin, source, "--instance wide --shards 2 --maxmemory 32M")
    source.client.rename("a", "b")
    assert "its keys are in different shards" in cut_over(process, 65)
    shared.admin.request("DELETE", "/redis/instances/wide").ok()


def test_the_instance_grows_with_its_source(shared, servers):
    source = servers.start()
    process = follow(shared.admin, source, "--instance growing")
    source.client.setrange("first", 100_000_000, "x")
    source.client.copy("first", "second")
    source.client.setrange("third", 150_000_000, "x")
    cut_over(process)
    assert shared.admin.redis(instance="growing").strlen("third") == 150_000_001
    shared.admin.request("DELETE", "/redis/instances/growing").ok()


@pytest.mark.timed
@pytest.mark.parametrize("fault", ["none", "freeze"])
def test_the_cut_over_of_a_large_stream_with_consumers(cluster, servers, fault):
    source = servers.start()
    source.client.eval("for i = 1, 1000000 do redis.call('xadd', 'events', '*', 'n', i) end", 0)
    source.client.xgroup_create("events", "workers", 0)
    with repeating(lambda: source.client.xreadgroup("workers", "ann", {"events": ">"}, count=1), pause_s=0.001, rounds=2000):
        process = follow(cluster.admin, source, "--instance app")
    if fault == "freeze":
        cluster[1].signal(signal.SIGSTOP)
    cut_over(process)
    cluster[1].signal(signal.SIGCONT)
    copy = cluster.admin.redis(cluster[2], "app", protocol=2)
    assert (copy.xlen("events"), copy.xpending("events", "workers")) == (1_000_000, source.client.xpending("events", "workers"))
