"""The WebHDFS port and the operator's commands: broken uploads, odd HTTP, limits, tokens, backup and recovery.

    serving.py --quorate target/release/quorate
"""

import http.client
import json
import shutil
import socket
import ssl
import urllib.request
from pathlib import Path

from file_cluster import MIB, FileNodes, refused, run_cases, wait_until
from workload import content

TLS = Path(__file__).resolve().parent.parent / "harness/tls"


def connect(nodes: FileNodes) -> socket.socket:
    host, port = nodes.webhdfs(1).split(":")
    return socket.create_connection((host, int(port)), 60)


def head(method: str, query: str, *headers: str) -> bytes:
    return "\r\n".join([f"{method} /webhdfs/v1/file?data=true&op={query} HTTP/1.1", *headers, "", ""]).encode()


def exchange(nodes: FileNodes, request: bytes) -> bytes:
    """Sends bytes, half-closes, and returns all that the node answers."""
    with connect(nodes) as connection:
        connection.sendall(request)
        connection.shutdown(socket.SHUT_WR)
        return connection.makefile("rb").read()


def odd_requests(binary: str) -> None:
    """broken and refused requests change nothing"""
    replace, chunked = "CREATE&overwrite=true", "Transfer-Encoding: chunked"
    with FileNodes(binary, 1) as nodes:
        nodes.start_all()
        nodes.client().put("/file", b"old")
        for request, status in [
            (head("PUT", replace, "Content-Length: 10") + b"new", 400),
            (head("PUT", replace, f"Content-Length: {1 << 60}") + bytes(3 * MIB), 400),
            (head("PUT", replace, chunked) + b"3\r\nnew\r\n", 400),
            (head("POST", "APPEND", chunked) + b"3\r\nnew\r\nzz\r\n", 400),
            (head("POST", "RECORDAPPEND", "Content-Length: 0"), 400),
            (head("POST", "RECORDAPPEND", f"Content-Length: {17 * MIB}") + bytes(17 * MIB), 400),
            (head("PUT", "CREATE", f"Content-Length: {20 * MIB}") + bytes(20 * MIB), 403),
            (head("PUT", "CREATE", f"Content-Length: {MIB}", "Expect: 100-continue"), 403),
            (head("POST", "APPEND", "Origin: http://other.example", "Content-Length: 1") + b"x", 403),
            (head("GET", "OPEN", "Host: other.example"), 403),
            (b"hello\r\n\r\n", 400),
        ]:
            reply = exchange(nodes, request)
            assert reply.startswith(b"HTTP/1.1 %d" % status), (request[:200], reply)
            assert nodes.client().get("/file") == b"old"
        assert exchange(nodes, head("GET", "OPEN") * 3).count(b"\r\n\r\nold") == 3
        for size in [0, 1, MIB - 1, MIB, MIB + 1, 2 * MIB]:
            data = content(size, size)
            for body in (data, [data[:7], data[7:]]):
                nodes.client().put("/file", body)
                assert nodes.client().get("/file") == data


def connections(binary: str) -> None:
    """connections are limited; a shutdown finishes requests"""
    with FileNodes(binary, 1, files="connections_max = 2") as nodes:
        nodes.start_all()
        idle = nodes.client()
        idle.put("/file", b"")
        with connect(nodes) as uploading:
            replies = uploading.makefile("rb")
            uploading.sendall(head("POST", "APPEND", "Content-Length: 3", "Expect: 100-continue"))
            assert b" 100 " in replies.readline()
            with connect(nodes) as third:
                assert b" 503 " in third.recv(100)
            nodes.processes[1].terminate()
            assert idle.connection.sock.recv(1) == b""
            uploading.sendall(b"new")
            assert b" 200 " in replies.read()
        assert nodes.processes[1].wait(30) == 0


def credentials(binary: str) -> None:
    """tokens and certificates name the user"""
    tls = f'certificate = "{TLS}/server.pem", key = "{TLS}/server.key", ca = "{TLS}/ca.pem", client_certificate = "want"'
    with FileNodes(binary, 1, files=f'tokens = "tokens"\nsuperusers = ["root"]\ntls = {{ {tls} }}') as nodes:
        tokens = Path(nodes.dir, "tokens")
        users = [("admin", "root"), ("admin", "ann"), ("viewer", "bob")]
        root, ann, bob = (nodes.quorate("token", "--role", role, "--name", name, "--file", str(tokens)).strip() for role, name in users)
        tokens.write_text(tokens.read_text(), encoding="utf-8-sig", newline="\r\n")
        nodes.start_all()
        context, client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), nodes.client()
        context.load_verify_locations(TLS / "ca.pem")
        client.connection = http.client.HTTPSConnection(nodes.webhdfs(1), context=context)
        data = content("secret", 3 * MIB)
        client.put("/file", data, delegation=root)
        assert client.get("/file", delegation=bob) == data
        with refused("is required"):
            client.get("/file")
        for token, words in [(ann, "Permission denied"), (bob, "can only read"), ("wrong", "is unknown")]:
            with refused(words):
                client.put("/file", b"", delegation=token)
        tokens.write_text("")
        with refused("revoked"):
            client.get("/file", delegation=root)
        client.connection.close()
        context.load_cert_chain(TLS / "client.pem", TLS / "client.key")
        assert client.ask("GETHOMEDIRECTORY") == "/user/client"


def member_tls(binary: str) -> None:
    """chunks travel between members through TLS"""
    tls = '[member_tls]\ncertificate = "n{i}-member.pem"\nkey = "n{i}-member.key"\nca = "members-ca.pem"'
    with FileNodes(binary, 1, 2, tls) as nodes:
        nodes.quorate("certs", "--dir", nodes.dir, "--hosts", "127.0.0.1,127.0.0.1,127.0.0.1")
        nodes.start_all()
        data = content("tls", 20 * MIB + 1)
        nodes.client(1).put("/file", data)
        assert nodes.client(1).get("/file") == data and not nodes.chunk_files(1)


def new_blocks(binary: str) -> None:
    """a block has a location as soon as its write is acknowledged"""
    with FileNodes(binary, 1) as nodes:
        nodes.start_all()
        client = nodes.client()
        for number in range(50):
            client.put(f"/{number}", bytes(300_000))
            (block,) = client.ask("GETFILEBLOCKLOCATIONS", f"/{number}")["BlockLocation"]
            assert block["hosts"] and not block["corrupt"], (number, block)


def disasters(binary: str) -> None:
    """backup, restore and recover lose no chunk silently"""
    with FileNodes(binary, files='directories = ["disk{i}"]') as nodes:
        nodes.start_all()
        assert nodes.status(1)["files"]["state"] == "unused" and not Path(nodes.dir, "disk1").exists()
        nodes.wait_healthy()
        nodes.client(1).put("/everywhere", b"three copies")
        nodes.client(2).put("/elsewhere", b"one copy", replication=1)
        with urllib.request.urlopen(f"http://{nodes.admin(1)}/dashboard/webhdfs/v1/elsewhere?op=OPEN") as page:
            assert page.read() == b"one copy"
        backup = f"{nodes.dir}/backup"
        assert json.loads(nodes.quorate("backup", "--admin", nodes.admin(1), "--to", backup, "--json"))["files_not_saved"] == 2
        nodes.kill(1)
        nodes.client(2).put("/unknown-to-the-survivor", content("late", MIB))
        nodes.kill(2)
        nodes.kill(3)
        old_chunks = {path.name for path in Path(nodes.dir).glob("disk*/*.chunk")}

        nodes.quorate("recover", "--config", nodes.config(1), "--give-up", "2,3")
        config = Path(nodes.config(1))
        config.write_text(config.read_text().replace('"disk1"', '"disk1", "disk2", "disk3"'))
        for disk in ("disk2", "disk3"):
            Path(nodes.dir, disk, "identity.json").unlink()
        nodes.start_all([1])
        assert [nodes.client().get(path) for path in ("/everywhere", "/elsewhere")] == [b"three copies", b"one copy"]
        wait_until("one chunkserver", lambda: len(nodes.client().ask("GETHEALTH")["servers"]) == 1)
        nodes.client().put("/new", b"written after the recovery")
        (holder,) = (path.name for path in Path(nodes.dir).glob("disk*/*.chunk") if b"after the recovery" in path.read_bytes())
        assert holder > max(old_chunks), "chunk ids are not reused"

        nodes.kill(1)
        shutil.rmtree(nodes.directory(1))
        nodes.quorate("restore", "--from", backup, "--to", nodes.directory(1))
        assert "chunks of another cluster" in nodes.quorate("serve", "--config", str(config), expect=(78,))


run_cases(__doc__, odd_requests, connections, credentials, member_tls, new_blocks, disasters)
