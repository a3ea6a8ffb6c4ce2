"""Small clients of the HTTP ports. They never retry, and a dropped connection is never a refusal."""

import base64
import http.client
import json
import ssl
import urllib.parse
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Self

Body = bytes | Iterable[bytes] | None


class Refused(Exception):
    """The server has said no: with a 4xx status, or with a TLS alert about the certificate, for which `status` is None."""

    def __init__(self, status: int | None, text: str) -> None:
        super().__init__(f"{status} {text}")
        self.status = status


class Unknown(OSError):
    """There was no reply, or a 5xx status, so the request may have taken effect."""


@dataclass
class Reply:
    status: int
    body: bytes
    headers: http.client.HTTPMessage

    @property
    def text(self) -> str:
        return self.body.decode(errors="replace")

    def ok(self) -> Self:
        if self.status >= 500:
            raise Unknown(f"{self.status} {self.text}")
        if self.status >= 300:
            raise Refused(self.status, self.text)
        return self

    def json(self) -> Any:
        return json.loads(self.body)


def is_certificate_alert(error: BaseException) -> bool:
    reason = getattr(error, "reason", None) or ""
    return isinstance(error, ssl.SSLError) and "ALERT" in reason and any(it in reason for it in ("CERTIFICATE", "UNKNOWN_CA", "ACCESS_DENIED"))


class Http:
    """One keep-alive connection."""

    def __init__(self, address: str, tls: ssl.SSLContext | None = None, token: str = "", timeout: float = 90) -> None:
        self.connection = http.client.HTTPSConnection(address, timeout=timeout, context=tls) if tls else http.client.HTTPConnection(address, timeout=timeout)
        self.address, self.headers = address, {"Authorization": f"Bearer {token}"} if token else {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.connection.close()

    def send(self, method: str, path: str, body: Body | dict[str, Any] = None, headers: dict[str, str] | None = None) -> http.client.HTTPResponse:
        """Leaves the reply's body unread. A dictionary is sent as JSON."""
        try:
            self.connection.request(method, path, json.dumps(body) if isinstance(body, dict) else body, self.headers | (headers or {}))
        except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            # The server may have refused before it had the whole request.
            if not isinstance(self.connection.sock, ssl.SSLSocket) and isinstance(self.connection, http.client.HTTPSConnection):
                raise
        return self.connection.getresponse()

    def request(self, method: str, path: str, body: Body | dict[str, Any] = None, headers: dict[str, str] | None = None) -> Reply:
        """Returns a reply of any status. The body of an event stream is left out."""
        try:
            reply = self.send(method, path, body, headers)
            is_endless = reply.getheader("content-type") == "text/event-stream"
            content = b"" if is_endless else reply.read()
        except (OSError, http.client.HTTPException) as error:
            self.close()
            if is_certificate_alert(error):
                raise Refused(None, str(error)) from error
            raise Unknown(f"{method} {self.address}{path[:200]}: {error!r}") from error
        if is_endless or (body and reply.status >= 300):
            self.close()
        return Reply(reply.status, content, reply.headers)


def b64(text: str | bytes) -> str:
    return base64.b64encode(text.encode() if isinstance(text, str) else text).decode()


def unb64(text: str) -> str:
    return base64.b64decode(text).decode()


class Etcd(Http):
    """etcd's JSON gateway."""

    def call(self, path: str, /, **body: object) -> Any:
        """`call("kv/range", key=b64("a"))`"""
        return self.request("POST", f"/v3/{path}", body).ok().json()

    def put(self, key: str, value: str | bytes, **more: object) -> int:
        """Returns the revision."""
        return int(self.call("kv/put", key=b64(key), value=b64(value), **more)["header"]["revision"])

    def get(self, key: str, **more: object) -> str | None:
        found = self.call("kv/range", key=b64(key), **more).get("kvs")
        return unb64(found[0].get("value", "")) if found else None

    def get_prefix(self, prefix: str, **more: object) -> dict[str, str]:
        found = self.call("kv/range", **self.range_of(prefix), **more).get("kvs", [])
        return {unb64(it["key"]): unb64(it.get("value", "")) for it in found}

    def watch(self, **request: object) -> Iterator[Any]:
        """The messages of a watch, which uses up the connection."""
        return map(json.loads, filter(bytes.strip, self.send("POST", "/v3/watch", {"create_request": request})))

    @staticmethod
    def range_of(prefix: str) -> dict[str, str]:
        return {"key": b64(prefix), "range_end": b64(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


class WebHdfs(Http):
    """It follows no redirects."""

    def call(self, method: str, path: str, op: str, body: Body = None, **parameters: object) -> bytes:
        query = urllib.parse.urlencode({"op": op, "data": "true", **({} if self.headers else {"user.name": "test"}), **parameters})
        return self.request(method, f"/webhdfs/v1{urllib.parse.quote(path)}?{query}", body).ok().body

    def put(self, path: str, body: Body, **parameters: object) -> None:
        self.call("PUT", path, "CREATE", body, overwrite="true", **parameters)

    def get(self, path: str, **parameters: object) -> bytes:
        return self.call("GET", path, "OPEN", None, **parameters)

    def ask(self, op: str, path: str = "/") -> Any:
        """The value inside a JSON reply."""
        (value,) = json.loads(self.call("GET", path, op)).values()
        return value
