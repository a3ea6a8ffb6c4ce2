"""The deployment guides, followed literally. tests/install has the real package.

A comment above each block selects its hosts: `<!-- at: 1 2 3 -->`, or `here` for the workstation. With `file: PATH`, the block is written to that file.
A `varies` comment goes between that comment and its block.
"""

import re
import socket

import pytest

from tests.harness import eventually, step, tools

from .hosts import CONFIG, PackagedCluster
from .pages import DOCS

# A heading, a code block or a directive.
PART = re.compile(
    r"^## (?P<section>[^\n]*)$"
    r"|^<!-- at: (?P<at>[\w ]+)(?:, file: (?P<file>\S+))? -->\n(?P<marks>(?:<!-- varies: [^\n]* -->\n)*)```\w+\n(?P<text>.*?)^```$"
    r"|^<!-- (?P<new>\d) becomes (?P<old>\d): (?P<sections>[^\n]*) -->$"
    r"|^<!-- host (?P<dead>\d) dies -->$"
    r"|^<!-- in place of (?P<table>\S+) -->\n```toml\n(?P<line>.*?)^```$", re.DOTALL | re.MULTILINE)
EXAMPLE_ID = "5f3a09c1"


class Reader:
    """Does what a page says."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.hosts = {"here": cluster.workstation} | {name: cluster.add_host(int(name)) for name in "1234"}
        self.section, self.config, self.token, self.cluster_id = "", "", "", ""
        self.blocks = []

    def read(self, page):
        for part in PART.finditer((DOCS / page).read_text()):
            if part["section"]:
                self.section = part["section"]
            elif part["file"]:
                self.config = part["text"]
                for name in part["at"].split():
                    self.configure(self.hosts[name], name, part["file"])
            elif part["at"]:
                self.blocks.append((self.section, part["at"], part["text"], part["marks"]))
                for name in part["at"].split():
                    self.type(name, part["text"], part["marks"])
            elif part["new"]:
                self.replace_host(part["new"], part["old"], part["sections"].split("; "))
            elif part["dead"]:
                self.cluster.lose(self.hosts[part["dead"]])
            else:
                self.replace_table(part["table"], part["line"])

    def type(self, name, block, marks):
        block = block.replace(EXAMPLE_ID, self.cluster_id or EXAMPLE_ID).replace("TOKEN", self.token)
        printed = self.hosts[name].type_block(block, "quorate status", marks)
        self.token = [self.token, *re.findall(r"qrt1_\S+", printed)][-1]
        if " format " in block and not self.cluster_id:
            self.cluster_id = re.findall(r"\b[0-9a-f]{6,}\b", printed)[-1]

    def configure(self, host, node, file=CONFIG, more=""):
        host.run(f"cat >{file} <<'END'\n{more}{self.config.replace('node = 1 ', f'node = {node} ')}END", 0)

    def replace_host(self, new, old, sections):
        """Repeats the set-up on a new host, which takes the old host's node id."""
        move = (f"10.0.0.{old}", f"10.0.0.{new}")
        for section, names, block, marks in self.blocks:
            if section in sections and names != "here":
                self.type(new, block.replace(*move), marks)
        self.config = self.config.replace(*move)
        self.configure(self.hosts[new], old, more="join = true\n")

    def replace_table(self, table, line):
        self.config, replaced = re.subn(re.escape(table) + r"\n(.+\n)+", lambda _: line, self.config)
        assert replaced == 1, table
        for node in self.cluster:
            self.configure(node, node.id)
            node.type("sudo systemctl restart quorate")


@pytest.fixture
def reader():
    with PackagedCluster() as cluster:
        build = cluster.workstation.dir / "packaging/deb"
        build.parent.mkdir()
        build.write_text(f"#!/bin/sh\nmkdir -p target/debian\necho '{cluster.binary}' >target/debian/quorate_0.3.0-1_amd64.deb\n")
        build.chmod(0o755)
        yield Reader(cluster)


def test_three_hosts_become_a_cluster_and_a_fourth_joins(reader):
    cluster = reader.cluster
    for page, voters in (("running/deploy.md", [1, 2, 3]), ("running/joining.md", [1, 2, 3, 4])):
        with step(page):
            reader.read(page)
            assert [node.id for node in cluster.voters] == voters
            cluster.wait_until_healthy()
            assert "hello" in cluster[1].type("quorate kv --cluster /var/lib/quorate/admin get greeting")
            cluster.workstation.type("scp target/debian/quorate_*.deb 10.0.0.4:")


@pytest.mark.needs(tools.NFT, tools.ETCDCTL)
@pytest.mark.slow
def test_a_cluster_is_set_up_repaired_and_upgraded_by_hand(reader):
    reader.read("appendix/by-hand.md")
    workstation = reader.cluster.workstation
    with step("every host serves what was written first"):
        for node in reader.cluster:
            eventually(lambda node=node: node.run("quorate status --via 127.0.0.1:8080", 0))
            assert "hello" in workstation.type(f"quorate kv --tls --servers {node.address('etcd')} get greeting")
            assert "hello" in workstation.type(f"quorate zk --tls --servers {node.address('zookeeper_tls')} get /greeting")
    with step("the firewall drops a client's packets to the members' port"), workstation.host.enter(), pytest.raises(TimeoutError):
        socket.create_connection(("10.0.0.1", 7400), 1)
