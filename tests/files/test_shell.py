"""`quorate fs` and `hadoop fs` (GFS-10). A relay fails at chosen bytes, to test failover and resumption."""

import contextlib
import os
import pty
import re
import shlex
import subprocess

import pytest

from tests.harness import MIB, background, wait_until

from . import hadoop_script
from .relay import failing


def names(user, path):
    return [entry["path"] for entry in user.json(f"fs ls {path}")]


def at(user, *urls):
    """The user's commands go to these WebHDFS ports."""
    return user.but(variables=user.variables | {"QUORATE_FILES": ",".join(urls)})


def test_a_tree_survives_a_round_trip(ann):
    big = (ann.home / "big").read_bytes()
    files = {"fo&oa ?a=1": b"\xef\xbb\xbfa\r\n", "é+%41#[1]": b"odd", "zero": b"", "big": big, "sub, dir/big": big}
    files |= {f"{i}.txt": b"%d\n" % i for i in range(1005)}
    (ann.home / "tree/sub, dir/empty").mkdir(parents=True)
    for name, content in files.items():
        (ann.home / "tree" / name).write_bytes(content)
    assert ann.json("fs put tree/ /trees/one --part-size 2M")["files"] == 1010
    ann.quorate("fs get /trees/one back; diff -r tree back")
    assert names(ann, "/trees") == ["/trees/one"]
    assert ann.quorate("fs cat '/trees/*/{7,99[89]}.txt' '/trees/one/é+%41#[1]'") == "7\n998\n999\nodd"
    assert ann.json("fs du -s /trees")[0]["length"] == sum(map(len, files.values()))


def test_replacing_a_file_needs_a_flag(ann):
    ann.quorate("fs put - /kept/big", input="old")
    ann.fails("quorate fs put big /kept", "--force", code=1)
    ann.fails("quorate fs put - /kept/big < <(cat big)", "exists", code=1)
    ann.fails("quorate fs get /kept/big .", "File exists", code=1)
    ann.quorate("fs put --skip-existing big /kept")
    assert ann.quorate("fs cat /kept/big") == "old"
    for size in ("6M", "1M", "2M", "0"):
        ann.shell(f"head -c {size} big | tee sent | quorate fs put -f - /kept/big; quorate fs cat /kept/big | cmp - sent")


def test_interrupted_transfers_resume(shared, ann):
    ann.shell("mkdir folder; cp big folder/a; cp big folder/b")
    put, get, size = "fs put folder /resumed/copy --part-size 1M", "fs get /resumed/copy resumed/copy", (ann.home / "big").stat().st_size
    for command, code in ((put, 2), (get, 69)):
        with failing(shared[1], after_bytes=size * 3 // 2) as relay:
            at(ann, relay).fails(f"quorate {command} --parallel 1 --timeout 4", code=code)
        assert not (ann.home / "resumed/copy").exists()
        assert ("/resumed/copy" in names(ann, "/resumed")) == (command is get)
        assert ann.json(command)["skipped_bytes"] >= size + 2 * MIB
    ann.shell("diff -r folder resumed/copy")
    assert (names(ann, "/resumed"), os.listdir(ann.home / "resumed")) == (["/resumed/copy"], ["copy"])


@pytest.mark.slow
def test_the_upload_of_a_changed_source_starts_over(shared, ann):
    put, big = "quorate fs put big /changed/ --part-size 1M", ann.home / "big"
    with failing(shared[1], after_bytes=5 * MIB // 2, silently=True) as relay:
        at(ann, relay).fails(f"{put} --timeout 4", code=2)
    big.write_bytes(big.read_bytes()[::-1])
    ann.shell(f"{put}; quorate fs cat '/changed/*' | cmp - big")


@pytest.mark.parametrize("how", ["closed", pytest.param("silent", marks=pytest.mark.long)])
def test_transfers_fail_over(shared, ann, how):
    for command in (f"put big /{how}", f"append /{how} --from big", f"get /{how} twice"):
        with failing(shared[1], after_bytes=3 * MIB, silently=how == "silent") as relay:
            at(ann, relay, ann.url("webhdfs", 2)).quorate(f"fs {command}")
    ann.shell("cat big big | cmp - twice")


@pytest.mark.parametrize("how", ["closed", pytest.param("silent", marks=pytest.mark.long)])
def test_a_request_whose_reply_is_lost_applies_once(shared, ann, how):
    top = f"/once/{how}"
    for op, command in {
        "CREATE": f"put big {top}/a",
        "APPEND": f"append {top}/a --from big",
        "RECORDAPPEND": f"append {top}/a",
        "RENAME": f"mv {top}/a {top}/b",
        "DELETE": f"rm {top}/b",
        "UNDELETE": f"undelete {top}/b",
        "CLONE": f"snapshot create {top}/b copy",
        "CONCAT": f"put big {top}/c --part-size 3M",
    }.items():
        with failing(shared[1], before_reply_to=f"op={op}&", silently=how == "silent") as relay:
            at(ann, relay, ann.url("webhdfs", 2)).quorate(f"fs {command}", input="line\n")
    ann.shell(f"echo line >line; quorate fs cat '{top}/*' | cmp - <(cat big big line big big line big)")


def test_a_retried_record_stays_in_the_rotated_file(shared, ann):
    with failing(shared[1], before_reply_to="RECORDAPPEND", meanwhile=lambda: ann.quorate("fs mv /logs/new /logs/old")) as relay:
        at(ann, relay, ann.url("webhdfs", 2)).quorate("fs append /logs/new", input="line\n")
    assert ann.quorate("fs cat '/logs/*'") == "line\n"


@pytest.mark.slow
def test_a_terminal_shows_progress(shared, ann):
    screen, terminal = pty.openpty()
    with open(screen, "rb", 0) as shown, failing(shared[1], after_bytes=MIB, silently=True) as relay:
        put, text = at(ann, relay).spawn("quorate fs put big /bar --timeout 2", stderr=terminal), b""
        os.close(terminal)
        # Reading fails once the command has ended.
        with contextlib.suppress(OSError):
            while more := shown.read(4096):
                text += more
    assert b"of 5.00 MiB, 0/1 files" in text and put.wait() == 2


def test_concurrent_appends_keep_their_lines(shared, ann):
    lines = {node: [f"{node} {i} \xf5\x01\n" for i in range(10_000)] for node in shared}

    def append(target, node):
        at(ann, ann.url("webhdfs", node)).quorate(f"fs append {target}", input="".join(lines[node]), encoding="latin-1")

    for target in ("/lines", "/records --records"):
        for writer in [background(append, target, node) for node in shared]:
            writer.result()
        found = ann.quorate(f"fs cat {target}", encoding="latin-1").splitlines(keepends=True)
        assert len(found) == sum(map(len, lines.values()))
        assert all([line for line in found if line.startswith(str(node))] == own for node, own in lines.items())
    ann.quorate("fs tail -n 20000 /lines | cmp - <(quorate fs cat /lines | tail -n 20000)")


def test_tail_follows_appends_and_rotation(ann):
    def wait_for(text):
        wait_until(f"{text!r} from tail", lambda: (ann.home / "followed").read_text() == text)

    ann.quorate("fs append /followed; touch followed", input="1\n2\n")
    tail = ann.spawn("quorate fs tail -fn1 /followed >followed")
    wait_for("2\n")
    ann.quorate("fs append /followed", input="3\n")
    wait_for("2\n3\n")
    ann.quorate("fs mv /followed /rotated")
    ann.quorate("fs append /followed", input="a longer file\n")
    wait_for("2\n3\na longer file\n")
    tail.kill()


def test_the_trash_keeps_each_version(ann):
    for content in "123":
        ann.quorate("fs put - /bin/d/a", input=content)
        ann.fails("quorate fs rm /bin/d", "rm -r", code=1)
        ann.quorate("fs rm -r /bin/d")
    ann.quorate(f"fs undelete /bin/d --id {ann.json('fs trash /bin')[-1]['id']} --to /bin/first")
    ann.quorate("fs undelete /bin/d")
    assert ann.quorate("fs cat '/bin/*/a'") == "31"
    assert ann.quorate("fs trash /bin --empty") == "emptied the trash of /bin\n"
    ann.quorate("fs rm -rf --skip-trash /bin/d /bin/none")
    ann.fails("quorate fs undelete /bin/d", "trash", code=1)


def test_snapshots_modes_and_quotas_apply(admin, ann):
    ann.quorate("fs put - /project/a", input="old")
    assert admin.json("fs snapshot list /project") == []
    assert admin.quorate("fs snapshot create /project monday") == "/project/.snapshot/monday\n"
    ann.quorate("fs append /project/a", input="er")
    assert ann.quorate("fs cat /project/.snapshot/monday/a /project/a") == "oldolder"
    assert "monday" in ann.quorate("fs snapshot list /project")
    ann.quorate("fs snapshot delete /project monday")
    ann.quorate("fs chmod -R g+w,o= /project")
    assert [entry["permission"] for entry in ann.json("fs stat /project /project/a")] == [0o770, 0o660]
    assert admin.json("fs quota /project --space 1M")["space_quota"] == MIB
    ann.fails("quorate fs put big /project", "fs quota", code=1)
    admin.quorate("fs quota /project --space none --names 3")
    ann.quorate("fs put big /project")
    ann.fails("quorate fs mkdir /project/more", "fs quota", code=1)


@pytest.mark.parametrize(("command", "code", "message"), [
    ("cat /none", 1, "No such file"),
    ("cat /", 1, "Is a directory"),
    ("cat --records /plain", 1, "no framed records"),
    ("put none /", 74, "No such file"),
    ("put pipe /", 1, "not a regular file"),
    ("get -f /plain pipe", 1, "not a regular file"),
    ("rm -r ''", 1, "empty"),
    ("rm -r /", 1, "root"),
    ("ls s3://bucket/a", 1, "supported"),
    ("chmod 999 /plain", 64, "octal"),
    ("drain 99", 1, "not a chunkserver"),
])
def test_a_mistake_is_explained(admin, command, code, message):
    admin.webhdfs().put("/plain", b"text")
    assert message in admin.run(f"mkfifo pipe; quorate fs {command}", code).stderr


def test_a_port_of_another_protocol_is_explained(admin):
    assert "name one with --cluster" in at(admin, admin.url("zookeeper")).run("quorate fs ls --timeout 4", 69).stderr


def test_hadoop_fs_prints_what_hadoop_prints(admin):
    """GFS-10"""
    admin.shell(f"""QUORATE_FILES={admin.url('webhdfs')} quorate hadoop install "Hadoop's home" """)
    hdfs = admin.home / "Hadoop's home/bin/hdfs"
    assert admin.url("webhdfs") in hdfs.read_text()
    assert admin.shell('ln -s "$(command -v quorate)" hadoop; ./hadoop version').startswith("Hadoop 3.4.2\n")

    def shell(commands, folder):
        # The installed script remembers the cluster.
        results = [admin.but(folder=None, home=folder).run(shlex.join([str(hdfs), "dfs", *words]), stderr=subprocess.STDOUT) for words in commands]
        return [(it.stdout, it.returncode) for it in results]

    assert hadoop_script.transcript(shell, "admin") == hadoop_script.SCRIPT.read_text()


def test_a_uri_of_another_cluster_is_refused_unless_it_is_an_alias(admin):
    old, own = "hdfs://127.0.0.2:8020", f"swebhdfs://{admin.address('webhdfs')}"
    admin.quorate("fs put - /warehouse/a", input="ours")
    for command in [
        f"hadoop fs -rm -r -skipTrash {old}/warehouse", f"hadoop fs -fs {old} -rm -r /warehouse", f"fs rm -r {old}/warehouse",
        f"mr run wordcount --input {old}/warehouse --output /counts", f"mr run wordcount --input /warehouse --output {old}/counts",
        f"hadoop streaming -D fs.defaultFS={old} -input /warehouse -output /counts -mapper cat",
    ]:
        admin.fails(f"quorate {command}", "QUORATE_FILES_ALIASES=127.0.0.2:8020")
    admin.fails(f"quorate fs get /warehouse {old}/copy", "not a local path")
    assert admin.quorate(f"fs cat hdfs:///warehouse/a {own}/warehouse/a") == "ours" * 2
    both = f"quorate hadoop fs -cat {own}/warehouse/a /warehouse/a"
    assert admin.shell(both) == "ours" * 2
    admin.fails(f"QUORATE_FILES={admin.url('zookeeper')} {both}", "another cluster")
    admin.shell("QUORATE_FILES_ALIASES=127.0.0.2:8020 quorate hadoop install aliased")
    assert admin.shell(f"aliased/bin/hadoop fs -cat {old}/warehouse/a") == "ours"


def test_hadoop_fs_expunges_only_the_users_own_trash(admin, ann):
    for user, name in [(admin, "admin"), (ann, "ann")]:
        user.quorate(f"fs put - /trash-of-{name}; quorate fs rm /trash-of-{name}", input="x")
    admin.quorate("hadoop fs -expunge -immediate")
    assert re.findall(r"/trash-of-(\w+)", admin.quorate("fs trash")) == ["ann"]


def test_hadoop_fs_refuses_a_umask_that_it_would_ignore(ann):
    put = "quorate hadoop fs -D fs.permissions.umask-mode={} -put big /masked"
    ann.fails(put.format("077"), "can only be 022")
    ann.shell(put.format("022"))
