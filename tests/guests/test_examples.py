"""The example guests, and the commands `solo` and `replay` of quorate-guest, which need no cluster."""

import socket

import pytest
import redis

from tests.harness import ROOT, run, tools, wait_until
from tests.harness.browser import Browser

from .replicas import MODULES
from .solo import ENGINE, build_ledger, native, solo, started

pytestmark = pytest.mark.needs(tools.GUESTS)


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


def example(talk, *arguments, marks=()):
    built = pytest.mark.needs(tools.Script(f"examples/guests/build --native {talk.__name__}"))
    return pytest.param(talk, arguments, id=talk.__name__, marks=[built, *marks])


# The modules of SQLite and Go take long to compile.
@pytest.mark.parametrize(("talk", "arguments"), [
    example(chat),
    example(kv),
    example(sqlite, marks=[pytest.mark.release]),
    example(snakes, "-tick", "0", "-seed", "1", marks=[pytest.mark.release]),
])
def test_a_guest_talks_like_the_native_program_even_if_it_moves_after_every_turn(talk, arguments):
    """VM-1"""
    with native(talk.__name__, *arguments) as server:
        expected = talk(server.port)
    for flags in [], ["--move-every", "1"]:
        with solo(ENGINE, MODULES / f"{talk.__name__}.wasm", *flags, "--", *arguments) as server:
            assert talk(server.port) == expected
            assert not flags or "captured" in server.log.read_text()


@pytest.mark.release
def test_timers_fire_while_a_guest_moves():
    with solo(ENGINE, MODULES / "snakes.wasm", "--move-every", "3", "--", "-tick", "20ms") as server:
        player = Client(server.port)
        for _ in range(20):
            player.hear(b"You are red")


@pytest.mark.needs(tools.CHROMIUM)
def test_a_browser_and_a_terminal_meet_in_the_chat():
    with solo(ENGINE, MODULES / "chat.wasm", "--move-every", "1") as server, Browser() as chromium, chromium.page() as page:
        terminal = Client(server.port)
        terminal.say(b"ann\n", b"welcome")
        page.go(f"http://127.0.0.1:{server.port}/")
        page.wait("the WebSocket", "document.querySelector('input')?.disabled === false", 60)
        page.run("(input.value = 'bob', input.form.requestSubmit())")
        terminal.hear(b"bob joined")
        terminal.say(b"<b>hello\n", b"hello")
        page.wait("the message", "log.textContent.includes('[1] ann: <b>hello')", 60)


@pytest.mark.needs(tools.REDIS)
def test_the_search_page_reconnects_to_redis_and_reports_its_loss():
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with (
        started(["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]) as upstream,
        solo(ENGINE, MODULES / "search.wasm", "--upstream", f"127.0.0.1:{port}", "--move-every", "1") as server,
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


def test_a_component_uses_sockets_and_files_while_it_moves(tmp_path):
    module = build_ledger(tmp_path, "1", "wasm32-wasip2")
    with socket.create_server(("127.0.0.1", 0)) as upstream:
        with solo(ENGINE, module, "--move-every", "1", "--env", "A=b", "--upstream", f"127.0.0.1:{upstream.getsockname()[1]}") as server:
            client = Client(server.port)
            client.say(b"peer\nenv A\nudp\nlisten\n", b"127.0.0.1:%d\nb\nfalse\naddress in use\n" % client.socket.getsockname()[1])
            client.say(b"add\nfiles\nfetch localhost:1\n", b'1 in memory, 1 in the file\n["b", "three", "two"] some Err(NotFound)\n')
            upstream.settimeout(60)
            with upstream.accept()[0] as connection:
                connection.sendall(b"from upstream")
            client.hear(b"from upstream\n")
            assert "captured" in server.log.read_text()
        with solo(ENGINE, module) as server:
            Client(server.port).say(b"fetch 127.0.0.1:%d\n" % upstream.getsockname()[1], b"permission denied\n")


def test_a_recording_is_replayed_up_to_any_event(tmp_path):
    with solo(ENGINE, ROOT / "guest/engine/tests/engine/counter.wat", "--record", f"{tmp_path}/run") as server:
        client = Client(server.port)
        client.say(b"first", b"\x01")
        client.say(b"second", b"\x02")
        client.leave(b"!")
        assert server.process.wait(60) == 1
    done = run(ENGINE, "replay", tmp_path / "run", code=1)
    assert (done.stdout + done.stderr).endswith('#1 -> "!"\nerror: the guest crashed: it aborted or panicked, in serve\n')
    done = run(ENGINE, "replay", tmp_path / "run", "--until", 2, "--memory", "0x40:5", "--dump", tmp_path / "memory")
    assert '#1 <- "\\x01"\n00000040  66 69 72 73 74' in done.stdout
    assert (done.stdout + done.stderr).endswith("first\nstopped after event 2 of 4\n")
    assert (tmp_path / "memory").read_bytes()[64:69] == b"first"


@pytest.mark.parametrize(("line", "cause"), [(b"c 4000000000\n", "endless loop"), (b"m 20\n", "it aborted")], ids=["cpu", "memory"])
def test_the_recording_includes_the_request_that_exceeded_a_limit(tmp_path, line, cause):
    with solo(ENGINE, MODULES / "meter.wasm", "--cpu", "1", "--memory", "16", "--record", f"{tmp_path}/run") as server:
        Client(server.port).leave(line)
        assert server.process.wait(60) == 1 and cause in server.log.read_text()
    assert cause in run(ENGINE, "replay", tmp_path / "run", "--cpu", 1, code=1).stderr
