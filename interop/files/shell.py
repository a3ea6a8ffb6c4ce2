#!/usr/bin/env python3
"""`quorate fs` and `hadoop fs` against real nodes (GFS-10). A relay cuts connections at chosen bytes to test failover and resumption."""

import argparse
import contextlib
import json
import os
import pty
import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest import mock

import hadoop_script
from file_cluster import MIB, FileNodes, QuorateCluster, Record, addresses, wait_until
from relay import failing_node

TLS = Path(__file__).resolve().parent.parent / "harness/tls"
BIG = random.Random(1).randbytes(5 * MIB + 17)


def fs(*words: str, stdin: bytes = b"", code: int = 0) -> bytes:
    """Returns stdout, or stderr if the command is expected to fail."""
    done = subprocess.run(["./quorate", "fs", *words], input=stdin, capture_output=True, timeout=120, check=False)
    assert done.returncode == code, (words, done.returncode, done.stdout[:500], done.stderr)
    return done.stderr if code else done.stdout


def succeeds(*words: str) -> bool:
    return subprocess.run(["./quorate", "fs", *words], capture_output=True, timeout=120, check=False).returncode == 0


def ask(*words: str) -> Any:
    return json.loads(fs(*words, "--json"))


def names(*words: str) -> list[str]:
    return [entry["path"] for entry in ask("ls", *words)]


def tree(top: str) -> dict[Path, bytes | None]:
    return {path.relative_to(top): path.read_bytes() if path.is_file() else None for path in Path(top).rglob("*")}


def trees_survive_a_round_trip(_: QuorateCluster) -> None:
    Path("tree/sub, dir/empty").mkdir(parents=True)
    odd = {"fo&oa ?a=1": b"\xef\xbb\xbfa\r\n", "é+%41#[1]": b"odd", "zero": b"", "big": BIG, "sub, dir/big": BIG}
    for name, content in (odd | {f"{i}.txt": b"%d\n" % i for i in range(1005)}).items():
        Path("tree", name).write_bytes(content)
    assert ask("put", "tree/", "/trees/one", "--part-size", "2M")["files"] == 1010
    fs("get", "/trees/one", "back")
    assert tree("back") == tree("tree")
    assert names("/trees") == ["/trees/one"]
    assert fs("cat", "/trees/*/{7,99[89]}.txt", "/trees/one/é+%41#[1]") == b"7\n998\n999\nodd"
    assert ask("du", "-s", "/trees")[0]["length"] == sum(len(content or b"") for content in tree("tree").values())


def existing_files_need_a_flag(_: QuorateCluster) -> None:
    fs("put", "-", "/kept/big", stdin=b"old")
    assert b"--force" in fs("put", "big", "/kept", code=1)
    assert b"exists" in fs("put", "-", "/kept/big", stdin=BIG, code=1)
    assert b"File exists" in fs("get", "/kept/big", ".", code=1)
    fs("put", "--skip-existing", "big", "/kept")
    assert fs("cat", "/kept/big") == b"old"
    for content in (BIG, BIG[:MIB], BIG[: 2 * MIB], b""):
        fs("put", "-f", "-", "/kept/big", stdin=content)
        assert fs("cat", "/kept/big") == content


def interrupted_transfers_resume(cluster: QuorateCluster) -> None:
    Path("folder").mkdir()
    for name in "ab":
        Path("folder", name).write_bytes(BIG)
    put, get = ["put", "folder", "/resumed/copy", "--part-size", "1M"], ["get", "/resumed/copy", "resumed/copy"]
    for command, code in ((put, 2), (get, 69)):
        with failing_node(addresses(cluster)[0], after_bytes=len(BIG) * 3 // 2) as node:
            fs(*command, "--parallel", "1", "--servers", node, "--timeout", "4", code=code)
        assert not Path("resumed/copy").exists()
        assert ("/resumed/copy" in names("/resumed")) == (command is get)
        assert ask(*command)["skipped_bytes"] >= len(BIG) + 2 * MIB
    assert tree("resumed/copy") == tree("folder")
    assert (names("/resumed"), os.listdir("resumed")) == (["/resumed/copy"], ["copy"])


def a_changed_source_starts_over(cluster: QuorateCluster) -> None:
    Path("changing").write_bytes(BIG)
    put = ["put", "changing", "/changed/", "--part-size", "1M"]
    with failing_node(addresses(cluster)[0], after_bytes=5 * MIB // 2) as node:
        fs(*put, "--servers", node, "--timeout", "4", code=2)
    Path("changing").write_bytes(BIG[::-1])
    fs(*put)
    assert fs("cat", "/changed/*") == BIG[::-1]


def transfers_fail_over(cluster: QuorateCluster) -> None:
    first, second, *_ = addresses(cluster)
    for command in (["put", "big", "/failover"], ["append", "/failover", "--from", "big"], ["get", "/failover", "twice"]):
        with failing_node(first, after_bytes=3 * MIB) as node:
            fs(*command, "--servers", f"{node},{second}")
    assert Path("twice").read_bytes() == 2 * BIG


def a_lost_reply_applies_once(cluster: QuorateCluster) -> None:
    first, second, *_ = addresses(cluster)
    commands = {
        "CREATE": "put big /once/a",
        "APPEND": "append /once/a --from big",
        "RECORDAPPEND": "append /once/a",
        "RENAME": "mv /once/a /once/b",
        "DELETE": "rm /once/b",
        "UNDELETE": "undelete /once/b",
        "CLONE": "snapshot create /once/b copy",
        "CONCAT": "put big /once/c --part-size 3M",
    }
    for op, command in commands.items():
        with failing_node(first, before_reply_to=f"op={op}&".encode()) as node:
            fs(*command.split(), "--servers", f"{node},{second}", stdin=b"line\n")
    assert fs("cat", "/once/*") == 2 * (2 * BIG + b"line\n") + BIG


def a_retried_record_stays_in_the_rotated_file(cluster: QuorateCluster) -> None:
    first, second, *_ = addresses(cluster)
    with failing_node(first, before_reply_to=b"RECORDAPPEND", meanwhile=lambda: fs("mv", "/logs/new", "/logs/old")) as node:
        fs("append", "/logs/new", "--servers", f"{node},{second}", stdin=b"line\n")
    assert fs("cat", "/logs/*") == b"line\n"


def concurrent_appends_keep_their_lines(cluster: QuorateCluster) -> None:
    lines = {node: [f"{node} {i} \xf5\x01\n".encode("latin-1") for i in range(10_000)] for node in addresses(cluster)}
    for target in (["/lines"], ["/records", "--records"]):
        with ThreadPoolExecutor() as pool:
            for writer in [pool.submit(fs, "append", *target, "--servers", node, stdin=b"".join(own)) for node, own in lines.items()]:
                writer.result()
        found = fs("cat", *target).splitlines(keepends=True)
        assert len(found) == sum(map(len, lines.values()))
        assert all([line for line in found if line.startswith(node.encode())] == own for node, own in lines.items())
    assert fs("tail", "-n", "20000", "/lines").splitlines() == fs("cat", "/lines").splitlines()[-20000:]


def tail_follows_appends_and_rotation(_: QuorateCluster) -> None:
    def shows(text: str) -> None:
        wait_until(f"{text!r} from tail", lambda: Path("followed").read_text() == text)

    fs("append", "/followed", stdin=b"1\n2\n")
    with open("followed", "wb") as out, subprocess.Popen(["./quorate", "fs", "tail", "-fn1", "/followed"], stdout=out) as tail:
        try:
            shows("2\n")
            fs("append", "/followed", stdin=b"3\n")
            shows("2\n3\n")
            fs("mv", "/followed", "/rotated")
            fs("append", "/followed", stdin=b"a longer file\n")
            shows("2\n3\na longer file\n")
        finally:
            tail.kill()


def the_trash_keeps_each_version(_: QuorateCluster) -> None:
    for content in (b"1", b"2", b"3"):
        fs("put", "-", "/bin/d/a", stdin=content)
        assert b"rm -r" in fs("rm", "/bin/d", code=1)
        fs("rm", "-r", "/bin/d")
    fs("undelete", "/bin/d", "--id", str(ask("trash", "/bin")[-1]["id"]), "--to", "/bin/first")
    fs("undelete", "/bin/d")
    assert fs("cat", "/bin/*/a") == b"31"
    assert fs("trash", "/bin", "--empty") == b"emptied the trash of /bin\n"
    fs("rm", "-rf", "--skip-trash", "/bin/d", "/bin/none")
    fs("undelete", "/bin/d", code=1)


def snapshots_modes_and_quotas(_: QuorateCluster) -> None:
    fs("put", "-", "/project/a", stdin=b"old")
    assert ask("snapshot", "list", "/project") == []
    assert fs("snapshot", "create", "/project", "monday") == b"/project/.snapshot/monday\n"
    fs("append", "/project/a", stdin=b"er")
    assert fs("cat", "/project/.snapshot/monday/a", "/project/a") == b"oldolder"
    assert b"monday" in fs("snapshot", "list", "/project")
    fs("snapshot", "delete", "/project", "monday")
    fs("chmod", "-R", "g+w,o=", "/project")
    assert [entry["permission"] for entry in ask("stat", "/project", "/project/a")] == [0o770, 0o660]
    assert ask("quota", "/project", "--space", "1M")["space_quota"] == MIB
    assert b"fs quota" in fs("put", "big", "/project", code=1)
    fs("quota", "/project", "--space", "none", "--names", "3")
    fs("put", "big", "/project")
    assert b"fs quota" in fs("mkdir", "/project/more", code=1)


def mistakes_are_explained(cluster: QuorateCluster) -> None:
    os.mkfifo("pipe")
    fs("put", "-", "/plain", stdin=b"text")
    for words, code, message in [
        (["cat", "/none"], 1, b"No such file"),
        (["cat", "/"], 1, b"Is a directory"),
        (["cat", "--records", "/plain"], 1, b"no framed records"),
        (["put", "none", "/"], 74, b"No such file"),
        (["put", "pipe", "/"], 1, b"not a regular file"),
        (["get", "-f", "/plain", "pipe"], 1, b"not a regular file"),
        (["rm", "-r", ""], 1, b"empty"),
        (["rm", "-r", "/"], 1, b"root"),
        (["ls", "s3://bucket/a"], 1, b"supported"),
        (["chmod", "999", "/plain"], 64, b"octal"),
        (["drain", "99"], 1, b"not a chunkserver"),
        (["ls", "--servers", cluster.host(1)], 69, b"name one with --cluster"),
    ]:
        assert message in fs(*words, code=code), words


def tls_and_tokens(cluster: QuorateCluster) -> None:
    tls = f'certificate = "{TLS}/server.pem", key = "{TLS}/server.key", ca = "{TLS}/ca.pem", client_certificate = "want"'
    with FileNodes(cluster.binary, 1, files=f'tokens = "tokens"\nsuperusers = ["ann"]\ntls = {{ {tls} }}') as nodes:
        token = nodes.quorate("token", "--role", "admin", "--name", "ann", "--file", f"{nodes.dir}/tokens")
        nodes.start_all()
        with mock.patch.dict(os.environ, QUORATE_FILES=f"https://{nodes.webhdfs(1)}", QUORATE_ADMIN_CA=f"{TLS}/ca.pem"):
            assert b"QUORATE_FILES_TOKEN" in fs("put", "-", "/secret", stdin=BIG, code=1)
            os.environ["QUORATE_FILES_TOKEN"] = token
            fs("put", "-", "/secret", stdin=BIG)
            assert (fs("cat", "/secret"), ask("stat", "/secret")[0]["owner"]) == (BIG, "ann")
            os.environ["QUORATE_ADMIN_NAME"] = "another.example"
            assert b"QUORATE_ADMIN_CA" in fs("rm", "/secret", code=69)


def a_terminal_shows_progress(cluster: QuorateCluster) -> None:
    screen, terminal = pty.openpty()
    with failing_node(addresses(cluster)[0], after_bytes=MIB) as node:
        subprocess.run(["./quorate", "fs", "put", "big", "/bar", "--servers", node, "--timeout", "2"], stderr=terminal, timeout=60, check=False)
    assert b"of 5.0 M, 0/1 files" in os.read(screen, 4096)


def hadoop_fs_prints_what_hadoop_prints(_: QuorateCluster) -> str:
    subprocess.run(["./quorate", "hadoop", "install", "Hadoop's home"], check=True, capture_output=True)
    hdfs = Path("Hadoop's home/bin/hdfs").resolve()
    assert os.environ["QUORATE_FILES"] in hdfs.read_text()
    Path("hadoop").symlink_to("quorate")
    assert subprocess.check_output(["./hadoop", "version"]).startswith(b"Hadoop 3.4.2\n")

    def one(words: list[str], folder: Path) -> tuple[str, int]:
        done = subprocess.run([hdfs, "dfs", *words], cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=60, check=False)
        return done.stdout.decode(), done.returncode

    return hadoop_script.check(lambda commands, folder: [one(words, folder) for words in commands])


def a_drained_node_can_be_lost(cluster: QuorateCluster) -> None:
    fs("put", "big", "/drained")
    node, *_ = wait_until("a report of the new replicas", lambda: ask("stat", "/drained")[0]["blocks"][0]["nodes"])
    wait_until("the new chunkserver's registration", lambda: succeeds("drain", str(node), "--no-wait"))
    assert ask("drain", str(node))["state"] == "drained"
    cluster.kill(node)
    wait_until("a healthy cluster", lambda: succeeds("health"))
    assert b"fully replicated" in fs("fsck", "--read")
    cluster.start(node)
    fs("drain", str(node), "--cancel")


CASES = [
    a_drained_node_can_be_lost,
    trees_survive_a_round_trip,
    existing_files_need_a_flag,
    interrupted_transfers_resume,
    a_changed_source_starts_over,
    transfers_fail_over,
    a_lost_reply_applies_once,
    a_retried_record_stays_in_the_rotated_file,
    concurrent_appends_keep_their_lines,
    tail_follows_appends_and_rotation,
    the_trash_keeps_each_version,
    snapshots_modes_and_quotas,
    mistakes_are_explained,
    tls_and_tokens,
    a_terminal_shows_progress,
    hadoop_fs_prints_what_hadoop_prints,
]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("only", nargs="*", help="words in the names of the cases to run")
    options, record = parser.parse_args(), Record()
    with QuorateCluster(options.quorate, nodes=5) as cluster, contextlib.chdir(cluster.place):
        os.environ["QUORATE_FILES"] = ",".join(addresses(cluster))
        Path("quorate").symlink_to(cluster.binary)
        Path("big").write_bytes(BIG)
        for case in CASES:
            if any(word in case.__name__ for word in options.only or [""]):
                record.case(case.__name__.replace("_", " "), case, cluster)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
