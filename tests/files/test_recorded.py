"""Replays requests that were recorded from Apache HDFS (GFS-10). They name their users without credentials, so they need `LocalCluster`.

Each line of the file is a case: {"name", "setup": [REQUEST], "steps": [{"request": REQUEST, "replies": [REPLY]}]}.
Compared are the statuses, including redirects, the content type and the body. Values that differed between two
recordings ("varies") need only have the same type. differences.toml lists the cases that differ on purpose.
"""

import json
import tomllib
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.harness import LocalCluster, tools
from tests.harness.http import Http

from .chunks import wait_for_replicas

RECORDING = tools.Outside("testdata/webhdfs/replies.jsonl")
USERS = {"files.superusers": ["hdfs"], "files.groups.staff": ["alice", "bob"]}
# Replicas, addresses and disk sizes depend on the cluster, and HDFS numbers its blocks differently.
OF_THE_CLUSTER = {"locations", "hosts", "names", "topologyPaths", "storageTypes", "generationStamp", "blockId", "capacity"}
# The root's entries depend on the order of the cases.
ROOTS = ("/webhdfs/v1?", "/webhdfs/v1/?")


def send(address: str, request: Any) -> list[Any]:
    """The first reply and, after a redirect, the second. Only the second request has the body."""
    replies, target, body = [], request["target"], None
    while True:
        with Http(address) as connection:
            reply = connection.request(request["method"], target, body, request.get("headers"))
        replies.append({"status": reply.status, "headers": dict(reply.headers), "body": reply.body.decode()})
        if reply.status != 307 or len(replies) == 2:
            return replies
        location = urllib.parse.urlsplit(reply.headers["Location"])
        assert location.netloc == address, f"a redirect to {location.netloc}"
        target, body = f"{location.path}?{location.query}", request.get("body", "").encode()


def essence(replies: list[Any]) -> dict[str, Any]:
    body = replies[-1]["body"]
    headers = {name.lower(): value for name, value in replies[-1]["headers"].items()}
    kind = headers.get("content-type", "").split(";")[0] if body else ""
    if kind == "application/json":
        body = json.loads(body.replace(r"\n\tat ...", ""))
    return {"redirected": len(replies) > 1, "status": replies[-1]["status"], "type": kind, "body": body}


def compare(theirs: Any, ours: Any, pointer: str, varying: set[str]) -> Iterator[tuple[str, Any, Any]]:
    """The JSON pointer and both values of each difference."""
    if type(theirs) is type(ours) and (pointer in varying or pointer.rpartition("/")[2] in OF_THE_CLUSTER):
        return
    if isinstance(theirs, list) and isinstance(ours, list):
        theirs, ours = dict(enumerate(theirs)), dict(enumerate(ours))
    if isinstance(theirs, dict) and isinstance(ours, dict):
        for key in theirs | ours:
            yield from compare(theirs.get(key), ours.get(key), f"{pointer}/{key}", varying)
    elif theirs != ours:
        yield pointer, theirs, ours


def replay(address: str, case: Any) -> Iterator[tuple[str, Any, Any]]:
    for request in case["setup"]:
        send(address, request)
    for step in case["steps"]:
        varying = {f"/body{pointer}" for pointer in step["replies"][-1]["varies"]["body"]}
        if step["request"]["target"].startswith(ROOTS):
            varying.add("/body/FileStatus/childrenNum")
        theirs, ours = essence(step["replies"]), essence(send(address, step["request"]))
        if theirs["status"] != ours["status"]:
            yield f"/status/{ours['status']}", theirs, ours
        else:
            yield from compare(theirs, ours, "", varying)


@pytest.mark.needs(RECORDING)
def test_replies_differ_from_those_of_hdfs_only_on_purpose():
    """GFS-10"""
    groups = tomllib.loads(Path(__file__).with_name("differences.toml").read_text())["recorded"]
    allowed = {name: tuple(group["at"]) for group in groups for name in group["cases"]}
    with LocalCluster(config=USERS) as cluster:
        wait_for_replicas(cluster)
        cases = map(json.loads, RECORDING.path.read_bytes().splitlines())
        found = [(case["name"], *it) for number, case in enumerate(cases) for it in replay(cluster[1 + number % 3].address("webhdfs"), case)]
    wrong = [f"{name} {at}: HDFS {theirs!r:.300}, Quorate {ours!r:.300}" for name, at, theirs, ours in found if not at.startswith(allowed.get(name, ()))]
    assert not wrong, "\n".join(wrong)
    assert {name for name, *_ in found} == set(allowed), "remove the cases that no longer differ from differences.toml"
