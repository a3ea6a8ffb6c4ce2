"""Redis data of every type, with the commands that read it back, and real servers to compare with."""

import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.harness import TARGET, Node, User, tools, wait_until

# Versions of Redis and Valkey, and what installs them.
SERVERS = {name: str(TARGET / f"redis-servers/{name}/bin/{name.split('-')[0]}-server") for name in ("redis-6.2", "redis-7.4", "redis-8.8", "valkey-9")}
SETUP_SERVERS = tools.Script("tests/redis/setup-servers", base=("micromamba",))


def dataset(prefix: str) -> tuple[list[str], list[str]]:
    """Writes and reads, as inline commands. The replies to the reads depend neither on time nor on iteration order."""
    words = " ".join(f"w{i}" for i in range(600))
    pairs = " ".join(f"{i} w{i}" for i in range(600))
    rows = [
        (r'SET @text "a\r\n\x00b"', "GET @text"),
        ("SET @long " + "compressible" * 50, "GET @long"),
        ("INCRBY @number -70000", "GET @number"),
        ("SET @expiring soon PXAT 32503680000000", "PEXPIRETIME @expiring"),
        ("SETBIT @bits 1000 1", "BITPOS @bits 1"),
        ("PFADD @counted " + words, "PFCOUNT @counted"),
        ("GEOADD @places 13.4 52.5 berlin", "GEOHASH @places berlin"),
        ("RPUSH @list a 1 b", "LRANGE @list 0 -1"),
        ("RPUSH @large-list " + words, "LRANGE @large-list 0 -1"),
        ("SADD @integers 3 1 70000", "SORT @integers"),
        ("SADD @set " + words, "SORT @set ALPHA"),
        ("HSET @hash a 1 b two", "HGETALL @hash"),
        ("HSET @large-hash " + pairs, "HMGET @large-hash " + " ".join(map(str, range(601)))),
        ("ZADD @sorted 1.5 a -inf b", "ZRANGE @sorted 0 -1 WITHSCORES"),
        ("ZADD @large-sorted " + pairs, "ZRANGE @large-sorted 0 -1 WITHSCORES"),
        ("XADD @stream 1-1 a 1", "XLEN @stream"),
        ("XADD @stream 2-0 b 2 c 3", "XRANGE @stream - +"),
        ("XGROUP CREATE @stream workers 0", "XINFO GROUPS @stream"),
        ("XREADGROUP GROUP workers ann COUNT 1 STREAMS @stream >", "XPENDING @stream workers"),
        (r'''FUNCTION LOAD "#!lua name=@library\nredis.register_function('@answer', function() return 42 end)"''', "FCALL @answer 0"),
        ("SELECT 15", "SELECT 15"),
        ("SET @text elsewhere", "GET @text"),
        ("SELECT 0", "SELECT 0"),
    ]
    return [write.replace("@", prefix) for write, _ in rows], [read.replace("@", prefix) for _, read in rows]


def send(at: Node | str, commands: list[str], instance: str = "", user: User | None = None) -> bytes:
    """The raw replies. None may be an error. By default, it logs in at a node as the administrator, and at an address as nobody."""
    user = user or (at.cluster.admin if isinstance(at, Node) else User())
    login = ["AUTH {username} {password}".format_map(user.redis_options(at, instance))] if user.token else []
    with user.but(certificate=None).socket("redis", at) as connection:
        connection.sendall("\r\n".join([*login, *commands, "QUIT", ""]).encode())
        replies: bytes = connection.makefile("rb").read()
    errors = [line for line in replies.splitlines() if line.startswith(b"-") and line[1:2].isupper()]
    replies = replies.removeprefix(b"+OK\r\n" * len(login))
    assert not errors and replies.endswith(b"+OK\r\n"), errors
    return replies.removesuffix(b"+OK\r\n")


@contextmanager
def real_redis(place: Path, *options: str, port_option: str = "--port", program: str = "redis-server") -> Iterator[str]:
    """Starts Redis on the dump.rdb in `place`, and yields its address."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    command = [program, "--bind", "127.0.0.1", "--port", "0", port_option, str(port), "--save", "", "--repl-diskless-sync-delay", "0"]
    with tempfile.NamedTemporaryFile() as log, subprocess.Popen([*command, *options], cwd=place, stdout=log) as server:
        try:
            wait_until("the start of Redis", lambda: "Ready to accept" in Path(log.name).read_text())
            yield f"127.0.0.1:{port}"
        finally:
            server.kill()


def save(file: Path, writes: list[str], reads: list[str]) -> bytes:
    """Lets Redis write an RDB file, and returns its replies to the reads."""
    with real_redis(file.parent, "--dbfilename", file.name) as server:
        send(server, [*writes, "SAVE"])
        return send(server, reads)


def load(file: Path, reads: list[str], program: str = "redis-server") -> bytes:
    """The replies of a Redis that has loaded an RDB file."""
    with real_redis(file.parent, "--dbfilename", file.name, program=program) as server:
        return send(server, reads)
