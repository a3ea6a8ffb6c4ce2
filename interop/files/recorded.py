#!/usr/bin/env python3
"""Replays requests that were recorded from Apache HDFS, and compares the replies (GFS-10).

    recorded.py --quorate BINARY REPLIES.jsonl [NAME...]

Each line of the file is a case: {"name", "setup": [REQUEST], "steps": [{"request": REQUEST, "replies": [REPLY]}]}.
Compared are the statuses, including redirects, the content type and the body. Values that differed between two
recordings ("varies") need only have the same type. differences.toml lists the cases that differ on purpose.
"""

import argparse
import contextlib
import http.client
import json
import sys
import tomllib
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from file_cluster import FileNodes

# The users of the recording.
USERS = 'superusers = ["hdfs"]\ngroups = { staff = ["alice", "bob"] }'
# Replicas, addresses and disk sizes depend on the cluster, and HDFS numbers its blocks differently.
OF_THE_CLUSTER = {"locations", "hosts", "names", "topologyPaths", "storageTypes", "generationStamp", "blockId", "capacity"}
# The root's entries depend on the order of the cases.
ROOTS = ("/webhdfs/v1?", "/webhdfs/v1/?")


def send(address: str, request: Any) -> list[Any]:
    """The first reply and, after a redirect, the second. Only the second request has the body."""
    replies, target, body = [], request["target"], None
    while True:
        with contextlib.closing(http.client.HTTPConnection(address, timeout=60)) as connection:
            connection.request(request["method"], target, body, request.get("headers", {}))
            reply = connection.getresponse()
            replies.append({"status": reply.status, "headers": dict(reply.headers), "body": reply.read().decode()})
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


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    parser.add_argument("replies", type=Path)
    parser.add_argument("names", nargs="*")
    options = parser.parse_args()
    groups = tomllib.loads(Path(__file__).with_name("differences.toml").read_text())["recorded"]
    allowed = {name: tuple(group["at"]) for group in groups for name in group["cases"]}
    cases = [case for case in map(json.loads, options.replies.read_bytes().splitlines()) if case["name"] in (options.names or [case["name"]])]
    equal = failed = 0
    with FileNodes(options.quorate, files=USERS) as nodes:
        nodes.start_all()
        nodes.wait_healthy()
        for number, case in enumerate(cases):
            name, found = case["name"], list(replay(nodes.webhdfs(1 + number % 3), case))
            wrong = [f"{at}: HDFS {theirs!r:.300}, Quorate {ours!r:.300}" for at, theirs, ours in found if not at.startswith(allowed.get(name, ()))]
            if name in allowed and not found:
                wrong.append("it no longer differs: remove it from differences.toml")
            if wrong:
                print(f"FAIL  {name}", *wrong, sep="\n      ")
            equal, failed = equal + (not found and not wrong), failed + bool(wrong)
    print(f"{equal} cases are equal, {len(cases) - equal - failed} differ on purpose")
    print(f"{len(cases) - failed} passed, {failed} failed")
    return int(failed > 0 or not cases)


if __name__ == "__main__":
    sys.exit(main())
