"""Stock clients read the data directories and backups of each format.

Those builds had no `init`, so their data is started with `up`.
"""

import json

import pytest

from tests.harness import LocalCluster, b64

from .fixtures import FORMATS, unpack

# Each source, and the command that makes a data directory of it.
SOURCES = {
    "n1": "mv n1",
    "whole.backup": "quorate restore --keep-revisions --from whole.backup --to",
    "znodes.backup": "quorate restore --json --from znodes.backup --to",
    "keys.db": "quorate import etcd --from keys.db --to",
}


def read_znodes(user):
    with user.zookeeper() as client:
        client.add_auth("digest", "bob:secret")
        assert [client.get(path)[0] for path in ("/plain", "/secret", "/late", "/ttl")] == [b"third", b"x", b"in the log", b"lives"]
        assert client.exists("/plain").version == 2
        assert client.create("/numbers/n-", sequence=True) == "/numbers/n-0000000005"
        return client.get_children("/services")


def read_keys(etcd):
    assert etcd.get_prefix("k/") == {"k/clerk": "once", "k/counted": "four", "k/late": "in the log", "k/leased": "with a lease"}
    assert etcd.get("k/counted", revision="4") == "three"
    assert etcd.call("lease/timetolive", ID="77", keys=True)["keys"] == [b64("k/leased")]
    etcd.call("auth/enable")
    assert etcd.call("auth/authenticate", name="ann", password="pw")["token"]


def read(fixtures, source):
    cluster = LocalCluster(1)
    unpack(fixtures, cluster.admin.home)
    printed = cluster.admin.shell(f"mkdir {cluster.data_dir}; {SOURCES[source]} {cluster.data_dir}/n1")
    with cluster:
        if source != "keys.db":
            assert len(read_znodes(cluster.admin)) == (source == "n1"), "only a data directory keeps ephemerals"
        if source == "znodes.backup":
            report = json.loads(printed)
            assert report["backup_revision"] is None and report["founded"]["keys"] == 0 and not cluster.admin.etcd().get_prefix("k/")
        else:
            read_keys(cluster.admin.etcd())


@pytest.mark.parametrize("source", SOURCES)
@pytest.mark.parametrize("number", sorted(it.name for it in FORMATS.iterdir()))
def test_a_node_starts_with_what_an_earlier_build_wrote(number, source):
    read(FORMATS / number, source)
