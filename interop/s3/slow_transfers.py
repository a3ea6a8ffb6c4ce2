"""Slow uploads and downloads of every kind, on one node with 2 GiB.

    slow_transfers.py --quorate target/release/quorate [--transfers 1000] [--seconds 25] [--rate 100000] [--tls] [CASE...]

Every transfer must finish with the right bytes, and the node's memory must stay within `--memory-max-mb`.
"""

import argparse
import collections
import contextlib
import hashlib
import hmac
import http.client
import itertools
import json
import os
import random
import resource
import signal
import socket
import ssl
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from s3_cluster import MIB, TLS, Record, S3Cluster, wait_until

# isort: split
# `s3_cluster` has put the folder of these helpers on the path.
from cluster import QuorateCluster, alive

BUCKET = "slow"
PATIENCE_S = 120
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def path_and_query(url: str) -> str:
    return urllib.parse.urlsplit(url)._replace(scheme="", netloc="").geturl()


class Link:
    """Transfers at a steady rate, with the small segments and buffers of a slow link."""

    def __init__(self, cluster: S3Cluster, rate: int) -> None:
        self.cluster, self.rate, self.step = cluster, rate, min(rate // 4, 1 << 15)
        self.s3 = cluster.client(signature_version="s3v4", max_pool_connections=100, read_timeout=PATIENCE_S, retries={"total_max_attempts": 1})
        self.tls = ssl.create_default_context(cafile=TLS / "ca.pem") if cluster.has_tls else None
        self.webhdfs = cluster.nodes.members()[1]["webhdfs"]

    def paced(self, length: int) -> Iterator[int]:
        began = time.monotonic()
        for offset in range(0, length, self.step):
            time.sleep(max(0.0, began + offset / self.rate - time.monotonic()))
            yield offset

    def connect(self, url: str) -> http.client.HTTPConnection:
        target = urllib.parse.urlsplit(url)
        connection = http.client.HTTPConnection(target.netloc)
        connection.sock = socket.socket()
        connection.sock.settimeout(PATIENCE_S)
        connection.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
        connection.sock.connect((target.hostname, target.port))
        if self.tls:
            connection.sock = self.tls.wrap_socket(connection.sock, server_hostname="localhost")
        return connection

    @contextlib.contextmanager
    def request(self, method: str, url: str, body: Iterable[bytes] | None, headers: dict[str, str]) -> Iterator[http.client.HTTPResponse]:
        with contextlib.closing(self.connect(url)) as connection:
            connection.request(method, path_and_query(url), body, headers)
            yield connection.getresponse()

    def send(self, method: str, url: str, body: bytes, headers: dict[str, str] | None = None) -> str:
        """Returns the ETag, if any."""
        steps = (body[offset : offset + self.step] for offset in self.paced(len(body)))
        with self.request(method, url, steps, {"Content-Length": str(len(body))} if headers is None else headers) as reply:
            assert reply.status < 300, f"{reply.status} {reply.read()[:300]!r}"
            return reply.getheader("ETag", "")

    def receive(self, url: str, expected: bytes) -> None:
        with self.request("GET", url, None, {}) as reply:
            assert reply.status == 200, reply.status
            for offset in self.paced(len(expected)):
                received = reply.read(self.step)
                assert expected.startswith(received, offset), "wrong bytes"
                assert len(received) == min(self.step, len(expected) - offset), "the reply was cut off"

    def signed(self, operation: str, key: str, **more: object) -> str:
        return str(self.s3.generate_presigned_url(operation, {"Bucket": BUCKET, "Key": key, **more}))

    def in_webhdfs(self, key: str, operation: str) -> str:
        return f"http://{self.webhdfs}/webhdfs/v1/{BUCKET}/{key}?op={operation}&data=true&user.name=test"

    def read(self, key: str) -> bytes:
        return bytes(self.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read())


def s3_put(link: Link, key: str, data: bytes) -> None:
    assert link.send("PUT", link.signed("put_object", key), data) == f'"{hashlib.md5(data).hexdigest()}"'


def s3_part(link: Link, key: str, data: bytes) -> None:
    upload = link.s3.create_multipart_upload(Bucket=BUCKET, Key=key)["UploadId"]
    etag = link.send("PUT", link.signed("upload_part", key, UploadId=upload, PartNumber=1), data)
    link.s3.complete_multipart_upload(Bucket=BUCKET, Key=key, UploadId=upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})


def s3_form(link: Link, key: str, data: bytes) -> None:
    form, boundary = link.s3.generate_presigned_post(BUCKET, key), random.randbytes(16).hex()
    head = "".join(f'--{boundary}\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in form["fields"].items())
    head += f'--{boundary}\r\nContent-Disposition: form-data; name="file"; filename="a"\r\n\r\n'
    body = head.encode() + data + f"\r\n--{boundary}--\r\n".encode()
    link.send("POST", form["url"], body, {"Content-Length": str(len(body)), "Content-Type": f"multipart/form-data; boundary={boundary}"})


def s3_signed_chunks(link: Link, key: str, data: bytes) -> None:
    """As the SDK for Java sends it."""
    url = f"{link.cluster.endpoint()}/{BUCKET}/{key}"
    headers = {"X-Amz-Content-SHA256": "STREAMING-AWS4-HMAC-SHA256-PAYLOAD", "X-Amz-Decoded-Content-Length": str(len(data)), "Content-Encoding": "aws-chunked"}
    request = AWSRequest("PUT", url, headers)
    SigV4Auth(Credentials(*link.cluster.key), "s3", "us-east-1").add_auth(request)
    date, signature = request.headers["X-Amz-Date"], request.headers["Authorization"].rsplit("=", 1)[1]
    scope, secret, body = f"{date[:8]}/us-east-1/s3/aws4_request", f"AWS4{link.cluster.key[1]}".encode(), bytearray()
    for part in scope.split("/"):
        secret = hmac.digest(secret, part.encode(), "sha256")
    for chunk in itertools.chain((data[offset : offset + (1 << 17)] for offset in range(0, len(data), 1 << 17)), [b""]):
        text = "\n".join(["AWS4-HMAC-SHA256-PAYLOAD", date, scope, signature, hashlib.sha256().hexdigest(), hashlib.sha256(chunk).hexdigest()])
        signature = hmac.digest(secret, text.encode(), "sha256").hex()
        body += f"{len(chunk):x};chunk-signature={signature}\r\n".encode() + chunk + b"\r\n"
    link.send("PUT", url, bytes(body), {**request.headers, "Content-Length": str(len(body))})


def webhdfs_create(link: Link, key: str, data: bytes) -> None:
    """Without a length, as Hadoop's client sends it."""
    link.send("PUT", link.in_webhdfs(key, "CREATE"), data, {})


def webhdfs_append(link: Link, key: str, data: bytes) -> None:
    link.send("PUT", link.in_webhdfs(key, "CREATE"), data[:10])
    link.send("POST", link.in_webhdfs(key, "APPEND"), data[10:])


def webhdfs_record(link: Link, key: str, data: bytes) -> None:
    link.send("PUT", link.in_webhdfs(key, "CREATE"), b"")
    link.send("POST", link.in_webhdfs(key, "RECORDAPPEND") + "&client=1&sequence=1", data)


def s3_get(link: Link, _: str, data: bytes) -> None:
    link.receive(link.signed("get_object", "film"), data)


def webhdfs_open(link: Link, _: str, data: bytes) -> None:
    link.receive(link.in_webhdfs("film", "OPEN"), data)


Kind = Callable[[Link, str, bytes], None]
UPLOADS: list[Kind] = [s3_put, s3_part, s3_form, s3_signed_chunks, webhdfs_create, webhdfs_append, webhdfs_record]
DOWNLOADS: list[Kind] = [s3_get, webhdfs_open]


@contextlib.contextmanager
def node(options: argparse.Namespace, keys: str = "") -> Iterator[Link]:
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as config:
        config.write(f"{keys}\n[budget]\nmemory_bytes = {2 << 30}\n[files]\nbuffer_bytes_max = {options.buffer_mib * MIB}\n")
        config.write(f"[files.tls]\ncertificate = '{TLS}/server.pem'\nkey = '{TLS}/server.key'\nclient_certificate = 'none'\n" if options.tls else "")
        config.flush()
        with QuorateCluster(options.quorate, nodes=1, config=config.name) as nodes:
            link = Link(S3Cluster(nodes, options.tls), options.rate)
            link.s3.create_bucket(Bucket=BUCKET)
            yield link


def status(link: Link) -> Any:
    with DIRECT.open(f"http://{link.cluster.nodes.members()[1]['admin']}/status", timeout=PATIENCE_S) as reply:
        return json.load(reply)


def meter(link: Link, name: str) -> Any:
    return next(meter for meter in status(link)["budgets"] if (meter["service"], meter["name"]) == ("files", name))


def peak_mb(link: Link) -> int:
    lines = Path(f"/proc/{link.cluster.nodes.pid(1)}/status").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("VmHWM")) // 1_000


def all_at_once(options: argparse.Namespace, kinds: list[Kind]) -> str:
    size = options.rate * options.seconds
    film = random.randbytes(size)
    with node(options) as link:
        link.s3.put_object(Bucket=BUCKET, Key="film", Body=film)

        def transfer(number: int) -> str:
            kind, key = kinds[number % len(kinds)], f"file-{number}"
            # Each upload has other bytes at each offset.
            data = film if kind in DOWNLOADS else film[number:] + film[:number]
            try:
                kind(link, key, data)
                assert kind in DOWNLOADS or link.read(key) == data, "wrong bytes"
            except Exception as error:  # noqa: BLE001 (all failures are counted, and reported together)
                return f"{kind.__name__}: {error!r}"
            return "ok"

        with ThreadPoolExecutor(options.transfers) as pool:
            results, most = [pool.submit(transfer, number) for number in range(options.transfers)], 0
            while not all(result.done() for result in results):
                most = max(most, meter(link, "connections")["used"])
                time.sleep(0.5)
        outcomes = collections.Counter(result.result() for result in results)
        assert outcomes == {"ok": options.transfers}, outcomes
        assert peak_mb(link) <= options.memory_max_mb, f"the node used {peak_mb(link)} MB"
        wait_until("the release of all buffers", lambda: meter(link, "buffers")["used"] == 0)
        return f"{options.transfers} of {size} bytes; up to {most} connections; peak {peak_mb(link)} MB"


def uploads(options: argparse.Namespace) -> str:
    """slow uploads finish"""
    return all_at_once(options, UPLOADS)


def downloads(options: argparse.Namespace) -> str:
    """slow downloads finish"""
    return all_at_once(options, DOWNLOADS)


def mixed(options: argparse.Namespace) -> str:
    """slow uploads and downloads finish together"""
    return all_at_once(options, UPLOADS + 3 * DOWNLOADS)


def stalled(options: argparse.Namespace) -> None:
    """a stalled upload gets RequestTimeout, and one at 1 kB/s finishes"""
    with node(options) as link, ThreadPoolExecutor() as pool:
        crawling = pool.submit(s3_put, Link(link.cluster, 1_000), "crawling", bytes(25_000))
        with link.request("PUT", link.signed("put_object", "stalled"), [b"begun"], {"Content-Length": str(MIB)}) as reply:
            assert (reply.status, reply.getheader("Connection")) == (400, "close")
            assert b"<Code>RequestTimeout</Code>" in reply.read()
        crawling.result()


def stop(options: argparse.Namespace) -> None:
    """SIGTERM lets transfers finish, and serves others meanwhile"""
    with node(options) as slow, ThreadPoolExecutor() as pool:
        link, data = Link(slow.cluster, 2 * MIB), random.randbytes(8 * MIB)
        link.s3.put_object(Bucket=BUCKET, Key="film", Body=data)
        before, pid = meter(link, "connections")["used"], link.cluster.nodes.pid(1)
        transfers = [pool.submit(kind, link, kind.__name__, data) for kind in [s3_put, webhdfs_create, *DOWNLOADS]]
        wait_until("the transfers beginning", lambda: meter(link, "connections")["used"] >= before + len(transfers))
        time.sleep(0.5)
        log = Path(link.cluster.nodes.data, "n1/node.log")
        url = link.signed("put_object", "early")
        # This client connects just before the stop, and sends its request just after.
        with contextlib.closing(link.connect(url)) as early:
            time.sleep(0.1)
            os.kill(pid, signal.SIGTERM)
            wait_until("the stop beginning", lambda: "waiting for uploads and downloads" in log.read_text())
            early.request("PUT", path_and_query(url), b"early")
            assert early.getresponse().status == 200
        link.send("PUT", link.signed("put_object", "late"), b"late")
        for transfer in transfers:
            transfer.result()
        wait_until("the node's exit, long before the end of its grace", lambda: not alive(pid), 20)


def grace(options: argparse.Namespace) -> None:
    """a transfer delays a stop only for `shutdown_grace_ms`"""
    with node(options, "shutdown_grace_ms = 1000") as link, ThreadPoolExecutor() as pool:
        before, pid = meter(link, "connections")["used"], link.cluster.nodes.pid(1)
        endless = pool.submit(s3_put, link, "endless", bytes(50 * options.rate))
        wait_until("the transfer beginning", lambda: meter(link, "connections")["used"] > before)
        time.sleep(0.5)
        os.kill(pid, signal.SIGTERM)
        assert isinstance(endless.exception(), OSError)
        wait_until("the node's exit", lambda: not alive(pid))


def main() -> int:
    cases = {case.__name__: case for case in [uploads, downloads, mixed, stalled, stop, grace]}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--transfers", type=int, default=1_000)
    parser.add_argument("--rate", type=int, default=100_000, help="of each transfer, in bytes per second")
    parser.add_argument("--seconds", type=int, default=25, help="of each transfer")
    parser.add_argument("--buffer-mib", type=int, default=0, help="`buffer_bytes_max`, instead of the node's default")
    parser.add_argument("--memory-max-mb", type=int, default=600)
    parser.add_argument("--tls", action="store_true")
    parser.add_argument("cases", nargs="*", default=list(cases), help=", ".join(cases))
    options, record = parser.parse_args(), Record()
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    for name in options.cases:
        record.case(cases[name].__doc__, cases[name], options)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
