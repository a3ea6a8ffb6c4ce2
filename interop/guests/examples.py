"""The example guests, and the commands `solo` and `replay`.

    examples.py --engine target/release/quorate-guest [CASE ...]

VM-1: each example has the same conversation as a native program, as a guest, and as a guest that moves to a new instance after every turn.
"""

import argparse
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))

import redis
from browser import Browser
from cluster import Record, wait_until
from solo_guest import ROOT, build, build_ledger, native, solo, started


class Client:
    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=60)
        self.heard = b""
        self.position = 0

    def say(self, message: bytes, expected: bytes) -> None:
        self.socket.sendall(message)
        self.hear(expected)

    def hear(self, expected: bytes) -> None:
        while (at := self.heard.find(expected, self.position)) < 0:
            more = self.socket.recv(1 << 20)
            assert more, f"expected {expected[:200]!r}, got {self.heard[self.position:][-500:]!r}"
            self.heard += more
        self.position = at + len(expected)

    def leave(self, message: bytes) -> bytes:
        """Returns all that the server ever sent."""
        self.socket.sendall(message)
        with self.socket, self.socket.makefile("rb") as rest:
            return self.heard + rest.read()


def frame(first: int, payload: bytes) -> bytes:
    length = bytes([0x80 | len(payload)]) if len(payload) < 126 else b"\xfe" + len(payload).to_bytes(2)
    return bytes([first]) + length + b"mask" + bytes(byte ^ b"mask"[at % 4] for at, byte in enumerate(payload))


def chat(port: int) -> object:
    ann, bob = Client(port), Client(port)
    ann.say(b"ann\r\n", b"welcome, ann")
    bob.say(b"GET / HTTP/1.1\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n", b"s3pPLMBiTxaQ9kYGzzhZRbK+xOo=")
    bob.say(frame(0x01, b"b") + frame(0x89, b"ping") + frame(0x80, b"ob"), b"welcome, bob")
    ann.say("grüß \x1bdich\n".encode(), "[1] ann: grüß dich".encode())
    bob.say(frame(0x81, b"x" * 300), b"[2] bob: " + b"x" * 300)
    ann.say(b"/who\n", b"here: ann, bob")
    bobs = bob.leave(frame(0x88, b""))
    ann.hear(b"bob left")
    return bobs, ann.leave(b"/quit\n"), Client(port).leave(b"GET / HTTP/1.1\r\n\r\n")


def kv(port: int) -> object:
    large = bytes(range(256)) * 8000
    with redis.Redis("127.0.0.1", port, socket_timeout=60) as client:
        answers = [client.set("large", large), client.get("large"), client.incr("n", 5), client.decr("n"), client.delete("large", "x"), client.get("x")]
    assert answers == [True, large, 5, 4, 1, None]
    return Client(port).leave(b"INCR n\r\n" * 1000 + b"APPEND n x\r\nINCR n\r\nGET\r\nDBSIZE\r\n*1\r\n$-5\r\n")


def sqlite(port: int) -> object:
    first, second = Client(port), Client(port)
    first.say(b"CREATE TABLE t AS WITH s(n) AS (SELECT 1 UNION SELECT n + 1 FROM s LIMIT 20000)\r\nSELECT n FROM s;\r\n.tables\r\n", b"> t\r\n")
    first.say(b"BEGIN; DELETE FROM t WHERE n > 10; SELECT sum(n) FROM t;\n", b"55\r\n")
    second.say(b"DELETE FROM t;\n", b"database is locked")
    first.say(b"ROLLBACK; VACUUM; PRAGMA integrity_check;\n", b"ok\r\n")
    second.say(b"SELECT count(*), avg(n) FROM t;\n", b"20000|10000.5\r\n")
    return first.leave(b"nonsense;\n.quit\n"), second.leave(b".quit\n")


def snakes(port: int) -> object:
    players = []
    for colour in b"red", b"green":
        players.append(Client(port))
        players[-1].hear(b"You are " + colour)
    for move, key in enumerate([b"w", b"s", b"a", b"\x1b[C"] * 5, 1):
        players[move % 2].socket.sendall(key)
        for player in players:
            player.hear(b"Move %d." % move)
    greens = players[1].leave(b"q")
    players[0].hear(b"Move 20.")
    return greens, players[0].leave(b"q")


def same_conversation(talk: Callable[[int], object], arguments: list[str], engine: str) -> str:
    with native(talk.__name__, *arguments) as server:
        expected = talk(server.port)
    for flags in [], ["--move-every", "1"]:
        with solo(engine, build(talk.__name__), *flags, "--", *arguments) as server:
            assert talk(server.port) == expected
            moves = server.log.read_text().count("captured")
    assert moves > 0
    return f"{moves} moves"


def timers(engine: str) -> None:
    with solo(engine, build("snakes"), "--move-every", "3", "--", "-tick", "20ms") as server:
        player = Client(server.port)
        for _ in range(20):
            player.hear(b"You are red")


def browser(engine: str) -> None:
    with solo(engine, build("chat"), "--move-every", "1") as server, Browser() as chromium, chromium.page() as page:
        terminal = Client(server.port)
        terminal.say(b"ann\n", b"welcome")
        page.go(f"http://127.0.0.1:{server.port}/")
        page.wait("the WebSocket", "document.querySelector('input')?.disabled === false", 60)
        page.run("(input.value = 'bob', input.form.requestSubmit())")
        terminal.hear(b"bob joined")
        terminal.say(b"<b>hello\n", b"hello")
        page.wait("the message", "log.textContent.includes('[1] ann: <b>hello')", 60)


def search(engine: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with (
        started(["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]) as upstream,
        solo(engine, build("search"), "--upstream", f"127.0.0.1:{port}", "--move-every", "1") as server,
    ):
        wait_until("Redis", lambda: "Ready to accept" in upstream.log.read_text())
        index, client = redis.Redis("127.0.0.1", port), Client(server.port)
        index.sadd("word:raft", "http://site/a", "http://site/b", "http://site/c")
        index.sadd("word:café", "http://site/a", "http://site/b")
        index.hset("titles", "http://site/b", "<Raft>")
        client.say(b"GET /?q=Raft+%22CAF%C3%89 HTTP/1.1\r\n\r\n", 'value="Raft &#34;CAFÉ"'.encode())
        client.hear(b'2 results</p><ol>\n<li><a href="http://site/b">&#60;Raft&#62;</a>')
        assert index.client_kill_filter(_type="normal", skipme=True) == 1
        client.say(b"GET /?q=raft+paxos HTTP/1.1\r\n\r\n", b"0 results")
        upstream.process.kill()
        upstream.process.wait()
        client.say(b"GET /?q=raft HTTP/1.1\r\n\r\n", b"503 Service Unavailable")


def preview2(engine: str) -> None:
    """A component uses sockets and files while it moves after every turn."""
    with tempfile.TemporaryDirectory() as folder, socket.create_server(("127.0.0.1", 0)) as upstream:
        module = build_ledger(Path(folder), "1", "wasm32-wasip2")
        with solo(engine, module, "--move-every", "1", "--env", "A=b", "--upstream", f"127.0.0.1:{upstream.getsockname()[1]}") as server:
            client = Client(server.port)
            client.say(b"peer\nenv A\nudp\nlisten\n", b"127.0.0.1:%d\nb\nfalse\naddress in use\n" % client.socket.getsockname()[1])
            client.say(b"add\nfiles\nfetch localhost:1\n", b'1 in memory, 1 in the file\n["b", "three", "two"] some Err(NotFound)\n')
            upstream.settimeout(60)
            with upstream.accept()[0] as connection:
                connection.sendall(b"from upstream")
            client.hear(b"from upstream\n")
            assert "captured" in server.log.read_text()
        with solo(engine, module) as server:
            Client(server.port).say(b"fetch 127.0.0.1:%d\n" % upstream.getsockname()[1], b"permission denied\n")


def replayed(engine: str, *arguments: str) -> tuple[int, str]:
    done = subprocess.run([engine, "replay", *arguments], check=False, capture_output=True, text=True, timeout=120)
    return done.returncode, done.stdout + done.stderr


def replay(engine: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        with solo(engine, str(ROOT / "guest/engine/tests/engine/counter.wat"), "--record", f"{folder}/run") as server:
            client = Client(server.port)
            client.say(b"first", b"\x01")
            client.say(b"second", b"\x02")
            client.leave(b"!")
            assert server.process.wait(60) == 1
        code, text = replayed(engine, f"{folder}/run")
        assert code == 1 and text.endswith('#1 -> "!"\nerror: the guest crashed: it aborted or panicked, in serve\n'), text
        code, text = replayed(engine, f"{folder}/run", "--until", "2", "--memory", "0x40:5", "--dump", f"{folder}/memory")
        assert code == 0 and '#1 <- "\\x01"\n00000040  66 69 72 73 74' in text and text.endswith("first\nstopped after event 2 of 4\n"), text
        assert Path(folder, "memory").read_bytes()[64:69] == b"first"


def limits(engine: str) -> None:
    """The recording includes the request that caused the failure."""
    for request, cause in (b"c 4000000000\n", "endless loop"), (b"m 20\n", "it aborted"):
        with tempfile.TemporaryDirectory() as folder, solo(engine, build("meter"), "--cpu", "1", "--memory", "16", "--record", f"{folder}/run") as server:
            Client(server.port).leave(request)
            assert server.process.wait(60) == 1 and cause in server.log.read_text()
            code, text = replayed(engine, f"{folder}/run", "--cpu", "1")
            assert code == 1 and cause in text, text


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--engine", required=True, type=Path)
    parser.add_argument("cases", nargs="*")
    args = parser.parse_args()
    cases: dict[str, Callable[[str], str | None]] = {talk.__name__: partial(same_conversation, talk, []) for talk in (chat, kv, sqlite)}
    cases["snakes"] = partial(same_conversation, snakes, ["-tick", "0", "-seed", "1"])
    cases |= {case.__name__: case for case in (timers, browser, search, preview2, replay, limits)}
    record = Record()
    for name in args.cases or cases:
        record.case(name, cases[name], str(args.engine.resolve()))
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
