"""Every kind of upload and download, over a slow link."""

import contextlib
import hashlib
import hmac
import http.client
import itertools
import random
import socket
import time
import urllib.parse
from collections.abc import Callable, Iterable, Iterator

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.harness import PATIENCE_S, User

from .objects import path_and_query

# Its owner has the same name.
BUCKET = "slow"


class Link:
    """Transfers at a steady rate, with the small segments and buffers of a slow link."""

    def __init__(self, user: User, rate: int = 100_000) -> None:
        self.user, self.tls, self.rate, self.step = user, user.tls(), rate, min(rate // 4, 1 << 15)
        self.s3 = user.s3(signature_version="s3v4", max_pool_connections=100)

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
            connection.sock = self.tls.wrap_socket(connection.sock, server_hostname=target.hostname)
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
        return f"{self.user.url('webhdfs')}/webhdfs/v1/{BUCKET}/{key}?op={operation}&data=true&user.name={BUCKET}"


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
    url = f"{link.user.url('s3')}/{BUCKET}/{key}"
    headers = {"X-Amz-Content-SHA256": "STREAMING-AWS4-HMAC-SHA256-PAYLOAD", "X-Amz-Decoded-Content-Length": str(len(data)), "Content-Encoding": "aws-chunked"}
    request = AWSRequest("PUT", url, headers)
    SigV4Auth(Credentials(*link.user.s3_key), "s3", "us-east-1").add_auth(request)
    date, signature = request.headers["X-Amz-Date"], request.headers["Authorization"].rsplit("=", 1)[1]
    scope, secret, body = f"{date[:8]}/us-east-1/s3/aws4_request", f"AWS4{link.user.s3_key[1]}".encode(), bytearray()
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
