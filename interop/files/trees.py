#!/usr/bin/env python3
"""Copies of real and odd trees, checks of damaged replicas, and files at the limits: nothing may go wrong in silence (GFS-10)."""

import argparse
import contextlib
import http.client
import json
import os
import shutil
import socket
import stat
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from file_cluster import MIB, FileNodes, Record, WebHdfs, wait_until
from shell import ask, fs, names

NOBODY = 65534
# A process that must obey permissions, even if the test runs as root.
UNPRIVILEGED: dict[str, Any] = {"user": NOBODY, "group": NOBODY, "extra_groups": []} if os.geteuid() == 0 else {}


def run(*words: str | bytes, **how: Any) -> tuple[int, str]:
    done = subprocess.run(["./quorate", *words], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=3600, check=False, **how)
    return done.returncode, done.stdout.decode()


def make(top: str, files: dict[str, str]) -> None:
    for name, content in files.items():
        Path(top, name).parent.mkdir(parents=True, exist_ok=True)
        Path(top, name).write_text(content)


def survey(top: str, named: set[str], below: str = "") -> Iterator[tuple[str, object]]:
    """Each entry with its attributes and content. Links are followed, and the entries in `named` are passed over."""
    found, path = os.stat(top + below), Path(top + below)
    owner = (found.st_uid, found.st_gid) if os.geteuid() == 0 else None
    xattrs = {name: os.getxattr(path, name) for name in os.listxattr(path) if name.startswith("user.") and name != "user.quorate"}
    yield below, (oct(found.st_mode), found.st_mtime_ns // 10**6, owner, xattrs, path.is_dir() or hash(path.read_bytes()))
    for name in os.listdir(path) if path.is_dir() else []:
        if f"{below}/{name}" not in named:
            yield from survey(top, named, f"{below}/{name}")


def round_trip(top: str, remote: str) -> set[str]:
    """Copies a tree there and back, and returns the entries that `put` named. All others must be equal."""
    done = subprocess.run(["./quorate", "fs", "put", "--preserve", "--json", top, remote], capture_output=True, timeout=3600, check=False)
    problems = json.loads(done.stdout)["problems"]
    assert (done.returncode != 0) == bool(problems), done.stderr
    named = {problem[1:].split("': ")[0].removeprefix(top).replace("\\xe9", "\udce9") for problem in problems}
    back = f"back-{Path(top).name}"
    assert (result := run("fs", "get", "--preserve", remote, back))[0] == 0, result
    before, after = dict(survey(top, named)), dict(survey(back, named))
    assert before == after, [(name, before.get(name), after.get(name)) for name in before | after if before.get(name) != after.get(name)][:5]
    assert not [name for name in names("/") + os.listdir() if ".partial-" in name]
    return named


def an_odd_tree_differs_only_in_the_named_entries(_: FileNodes) -> None:
    top = os.path.abspath("odd")
    legal = ["a", "z", "line\nbreak", "esc\x1b[31m", " *?[{\\%41+&#,", "é文", "n" * 255, "private/key", "locked/read-only", "sub/deep/file"]
    refused = ["12:00.log", "12:00/inside", "caf\udce9", ".snapshot/inside", "setuid", "ancient"]
    make(top, {name: f"{name!a}\n" for name in legal + refused} | {"zero": "", "large": "x" * 2 * MIB})
    links = {"to-file": "a", "to-dir": "sub/deep", "dangling": "gone", "self": "self", "sub/up": "..", "sub/out": "../..", "device": "/dev/null"}
    for name, target in links.items():
        Path(top, name).symlink_to(target)
    Path(top, "empty").mkdir()
    os.link(f"{top}/a", f"{top}/hard")
    os.mkfifo(f"{top}/pipe")
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("odd/socket")
    with contextlib.suppress(OSError):
        os.setxattr(f"{top}/a", "user.colour", b"\0\xff")
    if os.geteuid() == 0:
        os.chown(f"{top}/z", NOBODY, 54321)
    for name, mode in {"private/key": 0o600, "private": 0o700, "locked/read-only": 0o444, "locked": 0o555, "empty": 0o1777, "z": 0o770, "setuid": 0o4755}.items():
        os.chmod(f"{top}/{name}", mode)
    os.utime(f"{top}/ancient", (0, -1))
    os.utime(f"{top}/sub", (0, 1e9))
    expected = ["12:00.log", "12:00", "caf\udce9", ".snapshot", "setuid", "ancient", "dangling", "self", "sub/up", "sub/out", "device", "pipe", "socket"]
    assert (named := round_trip(top, "/odd")) == {f"/{name}" for name in expected}, named


def usr_share_differs_only_in_the_named_entries(_: FileNodes) -> str:
    named = round_trip("/usr/share", "/share")
    for path in (Path(f"/usr/share{name}") for name in named):
        assert path.is_symlink() or not str(path).isprintable() or ":" in path.name or not os.access(path, os.R_OK) or path.stat().st_mode & 0o6000, path
    return f"{len(names('-R', '/share'))} entries copied, {len(named)} named"


def unreadable_and_missing_sources_are_named(_: FileNodes) -> None:
    make("mixed", {"a": "a", "closed": "", "shut/inside": "", "z": "z", "caf\udce9": ""})
    for name in ("closed", "shut"):
        os.chmod(f"mixed/{name}", 0)
    code, output = run("fs", "put", "mixed", "missing", b"mixed/caf\xe9", "/proc/version", "/mixed", **UNPRIVILEGED)
    os.chmod("mixed/shut", 0o700)
    assert code != 0 and all(word in output for word in ("mixed/closed'", "mixed/shut'", "missing'", "caf\\xe9'")), output
    assert fs("cat", "/mixed/mixed/[az]", "/mixed/version") == b"az" + Path("/proc/version").read_bytes()
    assert run("hadoop", "fs", "-moveFromLocal", "mixed", "/moved")[0] == 1 and Path("mixed/a").exists()


def commands_go_on_after_a_forbidden_directory(nodes: FileNodes) -> None:
    for name in ("a/f", "closed/f", "z/f"):
        nodes.client().put(f"/walk/{name}", b"x", **{"user.name": "hdfs"})
    fs("chown", "-r", "ann", "/walk/[az]")
    fs("chmod", "700", "/walk/closed")
    for words, shown in [(["ls", "-R"], "/walk/z/f"), (["du"], "/walk/z"), (["chmod", "--json", "-R", "o-r"], "/walk/z/f")]:
        code, output = run("fs", *words, "/walk", env=os.environ | {"HADOOP_USER_NAME": "ann"})
        assert code == 1 and "/walk/closed" in output and shown in output, output
    assert run("fs", "get", "/walk", "walk", env=os.environ | {"HADOOP_USER_NAME": "ann"})[0] == 1 and Path("walk/z/f").exists()
    fs("rm", "/walk/missing", "/walk/a", "/walk/z/f", code=1)
    assert names("/walk/z") == []


def private_files_stay_private(_: FileNodes) -> None:
    make("keys", {"open": "new", "secret": "s", "old": "old", "large": "x" * MIB})
    for name in ("secret", "old"):
        os.chmod(f"keys/{name}", 0o600)
    fs("put", "-r", "keys", "/keys")
    fs("chown", "ann:staff", "/keys/secret")
    for words in (["put", "keys/open"], ["put", "--part-size", "300K", "keys/large"], ["put", "-"], ["cp", "/keys/open"]):
        fs(*words, "/keys/secret", "--force")
        assert [ask("stat", "/keys/secret")[0][key] for key in ("permission", "owner", "group")] == [0o600, "ann", "staff"], words
    fs("get", "--force", "/keys/open", "keys/old")
    fs("get", "/keys/secret", "keys/fetched")
    assert [(Path("keys", name).read_text(), stat.S_IMODE(Path("keys", name).stat().st_mode)) for name in ("old", "fetched")] == [("new", 0o600)] * 2


def a_backup_restores_owners_acls_and_quotas(nodes: FileNodes) -> str:
    client, root = nodes.client(), {"user.name": "hdfs"}

    def attributes(top: str) -> list[bytes]:
        asked = [("GETACLSTATUS", ""), ("GETQUOTAUSAGE", ""), ("GETACLSTATUS", "/diary"), ("GETXATTRS", "/diary")]
        return [client.call("GET", top + below, op, None, encoding="hex", **root) for op, below in asked]

    client.put("/home/alice/diary", b"private", permission=600, **root)
    fs("chown", "-R", "alice:writers", "/home/alice")
    fs("quota", "/home/alice", "--space", "1G")
    client.call("PUT", "/home/alice", "MODIFYACLENTRIES", None, aclspec="default:user:bob:r-x", **root)
    client.call("PUT", "/home/alice/diary", "MODIFYACLENTRIES", None, aclspec="user:bob:r--", **root)
    client.call("PUT", "/home/alice/diary", "SETXATTR", None, flag="CREATE", **{"xattr.name": "user.mood", "xattr.value": "0xff"}, **root)
    fs("snapshot", "create", "/home", "nightly")
    fs("cp", "-p", "/home/.snapshot/nightly", "/cloned")
    assert attributes("/cloned/alice") == attributes("/home/alice")
    try:
        os.setxattr(".", "user.probe", b"")
    except OSError:
        assert b"extended attributes" in fs("get", "--preserve", "/home/.snapshot/nightly", "backup", code=1)
        return "without extended attributes on this file system"
    fs("get", "--preserve", "/home/.snapshot/nightly", "backup")
    fs("put", "--preserve", "backup", "/restored")
    assert attributes("/restored/alice") == attributes("/home/alice")
    return ""


def sync_copies_only_changes(_: FileNodes) -> None:
    def sync(*flags: str) -> list[list[str]]:
        """Passes the changes on to the cluster, and from there to a local mirror."""
        up, down = ask("sync", *flags, "work", "/work"), ask("sync", *flags, "hdfs:///work", "mirror")
        changes = [[path.removeprefix("/work") for path in up.get(key, [])] for key in ("copied", "deleted")]
        assert changes == [[path.removeprefix(os.path.abspath("mirror")) for path in down.get(key, [])] for key in ("copied", "deleted")]
        return changes

    make("work", {"same": "1", "edited": "1", "gone/f": "1", "kind": "1"})
    assert len(sync()[0]) == 6 and sync() == [[], []]
    shutil.rmtree("work/gone")
    os.remove("work/kind")
    make("work", {"edited": "2", "kind/f": "1"})
    assert b"delete /work/gone\n" in fs("sync", "--delete", "--dry-run", "work", "/work")
    assert sync("--delete") == [["/edited", "/kind", "/kind/f"], ["/gone", "/kind"]]
    os.chmod("work/same", 0o400)
    assert sync("--preserve") == [[], []] and dict(survey("work", set())) == dict(survey("mirror", set()))
    os.remove("work/edited")
    os.symlink("unmounted", "work/edited")
    fs("sync", "--delete", "work", "/work", code=1)
    assert fs("cat", "/work/edited") == b"2", "what could not be read is not deleted"


def replicas_of(nodes: FileNodes, path: str) -> list[Path]:
    wait_until("the reports of three replicas", lambda: len(ask("stat", path)[0]["blocks"][0]["nodes"]) == 3)
    return [Path(nodes.directory(node), f"files/chunks/{ask('stat', path)[0]['blocks'][0]['chunk']:016x}.chunk") for node in nodes.ids]


def rot(replica: Path) -> None:
    with replica.open("r+b") as file:
        file.seek(8192 + 100)
        file.write(b"rot")


def fsck_reads_every_replica(nodes: FileNodes) -> None:
    fs("put", "-", "/checked/f", stdin=bytes(MIB))
    replicas = replicas_of(nodes, "/checked/f")
    intact = replicas[0].read_bytes()[8192:]
    for replica in replicas[1:]:
        rot(replica)
    code, output = run("fs", "fsck", "--read", "/checked")
    assert code == 1 and "on n2 is damaged" in output and "on n3 is damaged" in output and "fully" not in output, output
    wait_until("the repair", lambda: all(replica.read_bytes()[8192:] == intact for replica in replicas))
    replicas[2].unlink()
    wait_until("the repair of a deleted file that nobody reads", replicas[2].exists)
    wait_until("a clean check", lambda: run("fs", "fsck", "--read", "/checked")[0] == 0)


def get_saves_the_files_beside_a_damaged_one(nodes: FileNodes) -> None:
    fs("put", "-", "/rescue/intact", stdin=b"fine")
    fs("put", "-", "/rescue/damaged", stdin=bytes(MIB))
    for replica in replicas_of(nodes, "/rescue/damaged"):
        rot(replica)
    assert b"rescue/damaged" in fs("get", "/rescue", "rescue", code=1)
    assert os.listdir("rescue") == ["intact"]
    fs("rm", "-r", "--skip-trash", "/rescue")


def a_file_of_many_extents_is_copied_and_truncated(nodes: FileNodes) -> None:
    client, root = nodes.client(), {"user.name": "hdfs"}
    client.put("/log", b"x", **root)
    for _ in range(16):
        client.call("PUT", "/log", "CLONE", None, destination="/half", **root)
        client.call("POST", "/log", "CONCAT", None, sources="/half", **root)
    for words in (["-cp", "/log", "/copy"], ["-truncate", "40000", "/copy"], ["-concat", "/log", "/copy"], ["-setrep", "2", "/log"]):
        assert (result := run("hadoop", "fs", *words))[0] == 0, result
    assert (ask("stat", "/log")[0]["length"], client.get("/log", offset=105_530)) == (105_536, b"x" * 6)


def a_slow_reader_finishes_a_replaced_file(nodes: FileNodes) -> None:
    content = os.urandom(40 * MIB)
    fs("put", "-", "/slow", stdin=content)
    with urllib.request.urlopen(f"http://{nodes.webhdfs(1)}/webhdfs/v1/slow?op=OPEN&data=true", timeout=120) as reply:
        start = reply.read(1000)
        fs("put", "-f", "-", "/slow")
        time.sleep(45)
        assert start + reply.read() == content


def du_needs_no_request_for_each_entry(nodes: FileNodes) -> None:
    def requests() -> int:
        with urllib.request.urlopen(f"http://{nodes.admin(1)}/metrics", timeout=60) as reply:
            return next(int(line.split()[-1]) for line in reply if line.startswith(b"quorate_fs_requests_total"))

    make("wide", {f"{name}{number}": "12" for number in range(10) for name in ("", "d")} | {f"sub{number}/f": "123" for number in range(10)})
    fs("put", "wide", "/wide")
    before, rows = requests(), ask("du", "/wide")
    assert requests() - before <= 2
    assert [rows[0], rows[-1]] == ask("du", "-s", "/wide/0", "/wide/sub9")


def names_do_not_act_on_the_terminal(_: FileNodes) -> None:
    name = "/codes/a\x1b[31m\x07\r\n\x9bb"
    fs("put", "-", f"{name}/f")
    for line in ["fs rm", "fs cat", "fs ls", "fs du", "fs stat", "fs ls --json", "hadoop fs -ls", "hadoop fs -rm", "hadoop fs -count", "hadoop fs -stat %n"]:
        output = run(*line.split(), "/codes/*")[1]
        assert "\\u001b[31m\\u0007\\r\\n\\u009bb" in output and output.replace("\n", "").isprintable(), (line, output)
    assert "\x1b" not in run("fs", "ls", "--\x1b[2J")[1] and names("/codes") == [name]


def a_partial_or_encoded_upload_is_refused(nodes: FileNodes) -> None:
    fs("put", "-", "/whole", stdin=b"0123456789")
    for headers, body, status in [({"Content-Range": "bytes 8-9/10"}, b"89", 400), ({"Transfer-Encoding": "gzip, chunked"}, b"1\r\nx\r\n0\r\n\r\n", 501)]:
        with contextlib.closing(http.client.HTTPConnection(nodes.webhdfs(1), timeout=60)) as connection:
            connection.request("PUT", "/webhdfs/v1/whole?op=CREATE&data=true&overwrite=true&user.name=hdfs", body, headers)
            assert (connection.getresponse().status, WebHdfs(nodes.webhdfs(1)).get("/whole")) == (status, b"0123456789")


QUICK = [
    an_odd_tree_differs_only_in_the_named_entries,
    unreadable_and_missing_sources_are_named,
    commands_go_on_after_a_forbidden_directory,
    private_files_stay_private,
    a_backup_restores_owners_acls_and_quotas,
    sync_copies_only_changes,
    fsck_reads_every_replica,
    du_needs_no_request_for_each_entry,
    names_do_not_act_on_the_terminal,
    a_partial_or_encoded_upload_is_refused,
]
LONG = [
    get_saves_the_files_beside_a_damaged_one,
    a_file_of_many_extents_is_copied_and_truncated,
    a_slow_reader_finishes_a_replaced_file,
    usr_share_differs_only_in_the_named_entries,
]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--long", action="store_true", help="run the cases that take minutes instead")
    parser.add_argument("only", nargs="*", help="words in the names of the cases to run")
    options, record = parser.parse_args(), Record()
    with FileNodes(options.quorate, files=f'superusers = ["hdfs"]\nchunk_bytes = {4 * MIB}') as nodes, contextlib.chdir(nodes.dir):
        nodes.start_all()
        nodes.wait_healthy()
        os.environ |= {"QUORATE_FILES": ",".join(map(nodes.webhdfs, nodes.ids)), "HADOOP_USER_NAME": "hdfs"}
        os.umask(0o022)
        os.chmod(".", 0o711)
        shutil.copy(nodes.binary, "quorate")
        for case in LONG if options.long else QUICK:
            if any(word in case.__name__ for word in options.only or [""]):
                record.case(case.__name__.replace("_", " "), case, nodes)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
