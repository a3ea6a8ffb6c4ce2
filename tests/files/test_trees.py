"""Copies of real and odd trees, and files at the limits: nothing may go wrong in silence (GFS-10)."""

import contextlib
import json
import os
import random
import socket
import subprocess
import time
from pathlib import Path

import pytest

from tests.harness import MIB, Cluster, tools


@pytest.fixture(scope="module")
def shared():
    with Cluster(config={"files.chunk_bytes": 4 * MIB}) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def at_home(ann, monkeypatch):
    monkeypatch.chdir(ann.home)


def make(top, files):
    for name, content in files.items():
        Path(top, name).parent.mkdir(parents=True, exist_ok=True)
        Path(top, name).write_text(content)


def survey(top, named=(), below=""):
    """Each entry with its attributes and content. Links are followed, and the entries in `named` are passed over."""
    found, path = os.stat(top + below), Path(top + below)
    xattrs = {name: os.getxattr(path, name) for name in os.listxattr(path) if name.startswith("user.") and name != "user.quorate"}
    yield below, (oct(found.st_mode), found.st_mtime_ns // 10**6, found.st_uid, found.st_gid, xattrs, path.is_dir() or hash(path.read_bytes()))
    for name in os.listdir(path) if path.is_dir() else []:
        if f"{below}/{name}" not in named:
            yield from survey(top, named, f"{below}/{name}")


def round_trip(admin, top, remote):
    """Copies a tree there and back, and returns the entries that `put` named. All others must be equal."""
    done = admin.run(f"quorate fs put --preserve --json {top} {remote}", timeout=3600)
    problems = json.loads(done.stdout)["problems"]
    assert (done.returncode != 0) == bool(problems), done.stderr
    named = {problem[1:].split("': ")[0].removeprefix(top).replace("\\xe9", "\udce9") for problem in problems}
    admin.quorate(f"fs get --preserve {remote} back", timeout=3600)
    before, after = dict(survey(top, named)), dict(survey("back", named))
    assert not [(name, before.get(name), after.get(name)) for name in before | after if before.get(name) != after.get(name)][:5]
    assert ".partial-" not in admin.quorate("fs ls /; ls -a")
    return named


def test_the_copy_of_an_odd_tree_differs_only_in_the_named_entries(admin):
    legal = ["a", "z", "line\nbreak", "esc\x1b[31m", " *?[{\\%41+&#,", "é文", "n" * 255, "private/key", "locked/read-only", "sub/deep/file"]
    refused = ["12:00.log", "12:00/inside", "caf\udce9", ".snapshot/inside", "setuid", "ancient"]
    make("odd", {name: f"{name!a}\n" for name in legal + refused} | {"zero": "", "large": "x" * 2 * MIB})
    links = {"to-file": "a", "to-dir": "sub/deep", "dangling": "gone", "self": "self", "sub/up": "..", "sub/out": "../..", "device": "/dev/null"}
    for name, target in links.items():
        Path("odd", name).symlink_to(target)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("odd/socket")
    with contextlib.suppress(OSError):
        os.setxattr("odd/a", "user.colour", b"\0\xff")
    if not tools.REAL_ROOT.lack():
        os.chown("odd/z", 65534, 54321)
    admin.shell("cd odd; mkdir -m 1777 empty; ln a hard; mkfifo pipe")
    for name, mode in {"private/key": 0o600, "private": 0o700, "locked/read-only": 0o444, "locked": 0o555, "z": 0o770, "setuid": 0o4755}.items():
        os.chmod(f"odd/{name}", mode)
    os.utime("odd/ancient", (0, -1))
    os.utime("odd/sub", (0, 1e9))
    expected = ["12:00.log", "12:00", "caf\udce9", ".snapshot", "setuid", "ancient", "dangling", "self", "sub/up", "sub/out", "device", "pipe", "socket"]
    assert round_trip(admin, os.path.abspath("odd"), "/odd") == {f"/{name}" for name in expected}


@pytest.mark.long
@pytest.mark.needs(tools.REAL_ROOT)
def test_the_copy_of_usr_share_differs_only_in_the_named_entries(tmp_path):
    with Cluster(config={"files.chunk_bytes": 4 * MIB}, on_disk=True) as cluster:
        for name in round_trip(cluster.admin.but(home=tmp_path), "/usr/share", "/share"):
            path = Path(f"/usr/share{name}")
            assert path.is_symlink() or not name.isprintable() or ":" in path.name or not os.access(path, os.R_OK) or path.stat().st_mode & 0o6000


def test_unreadable_and_missing_sources_are_named(ann):
    make("mixed", {"a": "a", "closed": "", "shut/inside": "", "z": "z", "caf\udce9": ""})
    ann.shell("chmod 0 mixed/closed mixed/shut")
    # Without capabilities, even root must obey permissions.
    put = "setpriv --bounding-set -all --inh-caps -all quorate fs put mixed missing mixed/caf* /proc/version /mixed"
    ann.fails(put, "mixed/closed'", "mixed/shut'", "missing'", "caf\\xe9'")
    assert ann.quorate("fs cat '/mixed/mixed/[az]' /mixed/version") == "az" + Path("/proc/version").read_text()
    ann.fails("chmod 700 mixed/shut; quorate hadoop fs -moveFromLocal mixed /moved", "mixed/caf", code=1)
    assert Path("mixed/a").exists()


def test_commands_go_on_after_a_forbidden_directory(admin, ann):
    for name in ("a/f", "closed/f", "z/f"):
        admin.webhdfs().put(f"/walk/{name}", b"x")
    admin.quorate("fs chown -r ann '/walk/[az]'")
    admin.quorate("fs chmod 700 /walk/closed")
    for command, shown in [("ls -R", "/walk/z/f"), ("du", "/walk/z"), ("chmod --json -R o-r", "/walk/z/f")]:
        ann.fails(f"quorate fs {command} /walk", "/walk/closed", shown, code=1)
    ann.fails("quorate fs get /walk walk", "/walk/closed", code=1)
    assert Path("walk/z/f").exists()
    admin.fails("quorate fs rm /walk/missing /walk/a /walk/z/f", "/walk/missing", code=1)
    assert admin.json("fs ls /walk/z") == []


def test_private_files_stay_private(admin):
    make("keys", {"open": "new", "secret": "s", "old": "old", "large": "x" * MIB})
    admin.shell("chmod 600 keys/secret keys/old; quorate fs put -r keys /keys")
    admin.quorate("fs chown ann:staff /keys/secret")
    for command in ("put keys/open", "put --part-size 300K keys/large", "put -", "cp /keys/open"):
        admin.quorate(f"fs {command} /keys/secret --force")
        (found,) = admin.json("fs stat /keys/secret")
        assert (found["permission"], found["owner"], found["group"]) == (0o600, "ann", "staff"), command
    admin.quorate("fs get --force /keys/open keys/old")
    admin.quorate("fs get /keys/secret keys/fetched")
    assert [admin.shell(f"stat -c %a keys/{name}; cat keys/{name}") for name in ("old", "fetched")] == ["600\nnew"] * 2


def test_a_local_copy_restores_owners_acls_and_quotas(admin):
    def attributes(top):
        asked = [("GETACLSTATUS", ""), ("GETQUOTAUSAGE", ""), ("GETACLSTATUS", "/diary"), ("GETXATTRS", "/diary")]
        return [files.call("GET", top + below, op, encoding="hex") for op, below in asked]

    files = admin.webhdfs()
    files.put("/home/alice/diary", b"private", permission=600)
    admin.quorate("fs chown -R alice:writers /home/alice")
    admin.quorate("fs quota /home/alice --space 1G")
    files.call("PUT", "/home/alice", "MODIFYACLENTRIES", aclspec="default:user:bob:r-x")
    files.call("PUT", "/home/alice/diary", "MODIFYACLENTRIES", aclspec="user:bob:r--")
    files.call("PUT", "/home/alice/diary", "SETXATTR", flag="CREATE", **{"xattr.name": "user.mood", "xattr.value": "0xff"})
    admin.quorate("fs snapshot create /home nightly")
    admin.quorate("fs cp -p /home/.snapshot/nightly /cloned")
    assert attributes("/cloned/alice") == attributes("/home/alice")
    get = "quorate fs get --preserve /home/.snapshot/nightly backup"
    try:
        os.setxattr(".", "user.probe", b"")
    except OSError:
        admin.fails(get, "extended attributes", code=1)
    else:
        admin.shell(f"{get}; quorate fs put --preserve backup /restored")
        assert attributes("/restored/alice") == attributes("/home/alice")


def test_sync_copies_only_changes(admin):
    def sync(flags=""):
        """Passes the changes on to the cluster, and from there to a local mirror."""
        up, down = admin.json(f"fs sync {flags} tree /tree"), admin.json(f"fs sync {flags} hdfs:///tree mirror")
        changes = [[path.removeprefix("/tree") for path in up.get(key, [])] for key in ("copied", "deleted")]
        assert changes == [[path.removeprefix(os.path.abspath("mirror")) for path in down.get(key, [])] for key in ("copied", "deleted")]
        return changes

    make("tree", {"same": "1", "edited": "1", "gone/f": "1", "kind": "1"})
    assert len(sync()[0]) == 6 and sync() == [[], []]
    admin.shell("rm -r tree/gone tree/kind")
    make("tree", {"edited": "2", "kind/f": "1"})
    assert "delete /tree/gone\n" in admin.quorate("fs sync --delete --dry-run tree /tree")
    assert sync("--delete") == [["/edited", "/kind", "/kind/f"], ["/gone", "/kind"]]
    os.chmod("tree/same", 0o400)
    assert sync("--preserve") == [[], []] and dict(survey("tree")) == dict(survey("mirror"))
    admin.fails("ln -sf unmounted tree/edited; quorate fs sync --delete tree /tree", "tree/edited", code=1)
    assert admin.quorate("fs cat /tree/edited") == "2", "what could not be read is not deleted"


def test_du_needs_no_request_for_each_entry(shared, ann):
    def requests():
        return sum(node.metrics()["quorate_fs_requests_total"] for node in shared)

    make("wide", {f"{name}{number}": "12" for number in range(10) for name in ("", "d")} | {f"sub{number}/f": "123" for number in range(10)})
    ann.quorate("fs put wide /wide")
    before, rows = requests(), ann.json("fs du /wide")
    # One request asks for the user's name.
    assert requests() - before <= 3
    assert [rows[0], rows[-1]] == ann.json("fs du -s /wide/0 /wide/sub9")


def test_names_do_not_act_on_the_terminal(ann):
    name = "/codes/a\x1b[31m\x07\r\n\x9bb"
    ann.quorate(f"fs put - '{name}/f'")
    for line in ["fs rm", "fs cat", "fs ls", "fs du", "fs stat", "fs ls --json", "hadoop fs -ls", "hadoop fs -rm", "hadoop fs -count", "hadoop fs -stat %n"]:
        output = ann.run(f"quorate {line} '/codes/*'", stderr=subprocess.STDOUT).stdout
        assert "\\u001b[31m\\u0007\\r\\n\\u009bb" in output and output.replace("\n", "").isprintable(), line
    assert "\x1b" not in ann.fails("quorate fs ls '--\x1b[2J'", code=64)
    assert [entry["path"] for entry in ann.json("fs ls /codes")] == [name]


@pytest.mark.long
def test_a_file_of_many_extents_is_copied_and_truncated(ann):
    files = ann.webhdfs()
    files.put("/log", b"x")
    for _ in range(16):
        files.call("PUT", "/log", "CLONE", destination="/half")
        files.call("POST", "/log", "CONCAT", sources="/half")
    for command in ("-cp /log /copy", "-truncate 40000 /copy", "-concat /log /copy", "-setrep 2 /log"):
        ann.quorate(f"hadoop fs {command}", timeout=3600)
    assert (ann.json("fs stat /log")[0]["length"], ann.webhdfs().get("/log", offset=105_530)) == (105_536, b"x" * 6)


@pytest.mark.long
def test_a_slow_reader_finishes_a_replaced_file(ann):
    files, content = ann.webhdfs(), random.randbytes(40 * MIB)
    files.put("/slow", content)
    reply = files.send("GET", "/webhdfs/v1/slow?op=OPEN&data=true")
    start = reply.read(1000)
    ann.quorate("fs put -f - /slow")
    time.sleep(45)
    assert hash(start + reply.read()) == hash(content)
