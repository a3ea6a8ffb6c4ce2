"""A node that cannot start says why and what to do, and leaves its data alone. The tests of `quorate up` use its cluster."""

import socket

import pytest

from tests.harness import QUORATE, Cluster, LocalCluster, expect_error, run


def assert_refused(arguments, *words):
    done = run(QUORATE, *arguments.split(), code=None, timeout=120)
    assert done.returncode > 0 and done.returncode != 101
    for word in (*words, "help"):
        assert str(word) in done.stderr


def test_a_port_in_use_is_named():
    with Cluster(1, hosts=False) as cluster:
        cluster[1].stop()
        port = cluster[1].port("zookeeper_tls")
        with socket.create_server(("127.0.0.1", port)):
            assert_refused(f"serve --config {cluster[1].config_file}", port)


def test_a_directory_that_cannot_be_made_is_named(tmp_path):
    # Not even root may write there.
    assert_refused("up --nodes 1 --dir /proc/quorate-data", "/proc/quorate-data")
    (tmp_path / "a-file").touch()
    assert_refused(f"up --nodes 1 --dir {tmp_path}/a-file/data", tmp_path / "a-file")


@pytest.mark.parametrize(("text", "words"), [("tick = \n", []), ("no_such_key = 7\n", ["no_such_key"]), (None, [])], ids=["broken", "wrong key", "absent"])
def test_a_bad_configuration_is_named(tmp_path, text, words):
    if text:
        (tmp_path / "bad.toml").write_text(text)
    assert_refused(f"serve --config {tmp_path}/bad.toml", "bad.toml", *words)


def test_a_second_up_is_refused_and_the_first_goes_on():
    with LocalCluster() as cluster:
        pids = [node.pid for node in cluster]
        assert_refused(f"up --dir {cluster.data_dir} --nodes 3 --port-offset 31000", cluster.data_dir)
        assert [node.pid for node in cluster] == pids
        assert all(node.get("/health") for node in cluster)


def test_up_names_a_damaged_log_and_does_not_change_it():
    def used_bytes(path):
        return len(path.read_bytes().rstrip(b"\0"))

    def contents():
        return {path: hash(path.read_bytes()) for path in segment.parent.rglob("*") if path.is_file() and not path.name.endswith("lock")}

    with LocalCluster(1, config={"segment_bytes": 4 << 20, "log_reserve_bytes": 1 << 20}) as cluster:
        with cluster.admin.zookeeper() as session:
            session.create("/damage")
            for number in range(300):
                session.set("/damage", b"%03d" % number * 300)
        cluster.down()
        segment = max(cluster.data_dir.glob("n1/log/*.log"), key=used_bytes)
        content = bytearray(segment.read_bytes())
        # An entry's data exists only once. A node can read past a damaged header.
        content[content.index(b"150" * 300)] ^= 0x10
        segment.write_bytes(content)
        before = contents()
        expect_error(segment.name)
        cluster.admin.fails(f"quorate up --dir {cluster.data_dir} --nodes 1 --port-offset {cluster.port_offset}", segment.name)
        assert contents() == before
