"""The namespace's page files, and objects that fill them."""

import contextlib
import hashlib
import itertools
import json
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.harness import PATIENCE_S, TARGET, Node, Nodes, Refused, Reply, Unknown, eventually, tools, wait_until
from tests.harness.http import Http
from tests.s3.objects import keys

OBJECT_LOAD = tools.Script("go build -o target/object_load tests/files/object_load/main.go", base=("go",))
# The connections of `object_load` for each verb.
CLIENTS = {"put": 192, "get": 96, "list": 6, "delete": 24}


def object_load(cluster: Nodes, verb: str, objects: int, flags: str = "", at: Node | None = None) -> dict[str, float]:
    """Works on the bucket `objects`. Returns its keys a second as `rate`, its `retries`, and the `cores` that it used."""
    flags = f"-objects {objects} -clients {min(CLIENTS[verb], 1 + objects // 100)} -patience {timeout_for(objects)}s {flags}"
    servers = at.address("s3") if at else cluster.addresses("s3")
    return dict(json.loads(cluster.admin.shell(f"GOMAXPROCS=1 {TARGET}/object_load -servers {servers} -ca {cluster.admin.ca} {flags} {verb}", timeout=None)))


def timeout_for(objects: int) -> float:
    return PATIENCE_S + objects / 5_000


def size_of(paths: Iterable[Path]) -> int:
    """A running node may delete any of the files meanwhile."""
    total = 0
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_size
    return total


def page_files(node: Node) -> list[Path]:
    return sorted(node.data_dir.glob("namespace/*.pages"))


def wait_until_caught_up(cluster: Nodes, seconds: float = PATIENCE_S) -> None:
    """Waits until every node votes in all groups, and has applied the log of the leading master."""
    last = cluster.leader("files").groups()["files"]["last"]

    def has_caught_up(node: Node) -> bool:
        groups = eventually(node.groups, Unknown, Refused)
        votes = all(it.get("leader") and node.id in it["voters"] and not it.get("outage") for it in groups.values())
        return votes and "files" in groups and groups["files"]["applied"] >= last

    for node in cluster:
        wait_until(f"{node} being a voter that has caught up", partial(has_caught_up, node), seconds)


class Notes:
    """Objects with much metadata, so that a few of them fill many pages. boto3 would take more CPU than the nodes."""

    def __init__(self, cluster: Nodes, note_bytes: int = 2_000) -> None:
        self.cluster, self.note_bytes = cluster, note_bytes
        self.numbers: Iterator[int] = itertools.count()
        self.keys: set[str] = set()
        cluster.admin.s3().create_bucket(Bucket="notes")
        self.grow(200)

    def note(self, key: str) -> str:
        return hashlib.shake_128(key.encode()).hexdigest(self.note_bytes // 2)

    def grow(self, count: int) -> None:
        def put(send: Callable[..., Reply], key: str) -> None:
            send("PUT", key, key.encode(), {"x-amz-meta-note": self.note(key)})
            self.keys.add(key)

        self._for_each(self.cluster.any, put, [f"{number % 7}/{number:06}" for number in itertools.islice(self.numbers, count)])

    def verify(self, node: Node) -> None:
        def get(send: Callable[..., Reply], key: str) -> None:
            found = send("GET", key)
            assert (found.text, found.headers["x-amz-meta-note"]) == (key, self.note(key)), key

        # boto3 repeats a request only while the service is unavailable.
        listed = keys(node.cluster.admin.s3(node, retries={"total_max_attempts": 10}), "notes", 100)
        assert listed == sorted(self.keys), f"{node} differs in {sorted(self.keys ^ set(listed))[:10]}"
        self._for_each(node, get, listed)

    def _for_each(self, node: Node, work: Callable[[Callable[..., Reply], str], None], names: list[str]) -> None:
        user = node.cluster.admin.but(token="")

        def send(connection: Http, method: str, key: str, body: bytes = b"", headers: dict[str, str] | None = None) -> Reply:
            request = AWSRequest(method, f"{user.url('s3', node)}/notes/{key}", headers, body)
            S3SigV4Auth(Credentials(*user.s3_key), "s3", "us-east-1").add_auth(request)
            reply = connection.request(method, f"/notes/{key}", body, dict(request.headers))
            if reply.status not in (200, 500, 503):
                raise Refused(reply.status, reply.text)
            return reply.ok()

        def work_on(share: list[str]) -> None:
            with user.http("s3", node) as connection:
                for key in share:
                    eventually(partial(work, partial(send, connection), key), Unknown)

        with ThreadPoolExecutor(16) as pool:
            list(pool.map(work_on, (names[first::16] for first in range(16))))
