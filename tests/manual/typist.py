"""Types the commands of one page in one directory, so that later blocks see the effects of earlier ones."""

import contextlib
import dataclasses
import json
import re
import shutil
from collections.abc import Callable

import pytest
from kazoo.security import make_digest_acl_credential

from tests.harness import ROOT, LocalCluster, User, step, tools
from tests.harness.network import ip, is_free
from tests.harness.node import edit_config
from tests.s3.objects import INSTALLED
from tests.zookeeper.apache import Apache

from .pages import DOCS, Command, commands_of_page
from .private import resolve
from .terminal import Terminal

SHORTER = (
    (r"--(seconds|duration) \w+", "--duration 1s"),
    (r"--seeds \d+", "--seeds 3"),
    (r"--clients 100\b", "--clients 10"),
    (r"quorate (bench \w+|verify)(?!.*--duration)", r"\g<0> --duration 1s"),
    (r"quorate (top|status --watch)(?!.*--rounds)", r"\g<0> --rounds 1"),
)
WITHOUT_CLUSTER = ("quorate sim", "quorate trace", "quorate lesson", "quorate --version")
LINEARIZABLE = """{"client":1,"f":"write","key":"x","value":1,"call":100,"return":250}
{"client":2,"f":"read","key":"x","call":260,"return":300,"result":1}
"""
JEPSEN = """{:process 1 :type :invoke :f :write :value 1}
{:process 1 :type :ok :f :write :value 1}
{:process 2 :type :invoke :f :read :value nil}
{:process 2 :type :ok :f :read :value 1}
"""
CONFIG = {"zookeeper.reconfig_enabled": True, "zookeeper.super_digest": make_digest_acl_credential("super", "secret")}


class Typist(contextlib.ExitStack[bool | None]):
    """The page's servers run until the `with` block ends, or until the page starts another cluster on the same ports."""

    def __init__(self, terminal: Terminal) -> None:
        super().__init__()
        self.terminal = terminal
        # What the commands mention, and how to create it.
        self.missing: dict[str, Callable[[str], object]] = {
            "127.0.0.1:8000": lambda _: self.type(Command(f"python3 -m http.server 8000 --bind 127.0.0.1 --directory {DOCS}")) if is_free(8000) else None,
            "e1:2379": lambda _: resolve(dict.fromkeys(("e1", "e2", "e3"), "127.0.0.1")),
            "examples/search": lambda _: (terminal.dir / "examples").symlink_to(ROOT / "examples"),
            "./job.sh": lambda name: terminal.write(name, "#!/bin/sh\ntrue\n", 0o755),
            ". quorate-data/s3.env": lambda line: terminal.exports.extend([line, f"export PATH={INSTALLED}/tools/bin:$PATH AWS_EC2_METADATA_DISABLED=true"]),
            "target/guests": lambda name: terminal.run(f"mkdir -p {name} && cp {tools.GUESTS.path}/*.wasm {name}"),
            "history.edn": lambda name: terminal.write(name, JEPSEN),
            "history.jsonl": lambda name: terminal.write(name, LINEARIZABLE),
            "reads.jsonl": lambda name: terminal.write(name, LINEARIZABLE),
            "/var/lib/zookeeper": self.fill_zookeeper,
            "--from etcd.db --prefix /registry/": lambda _: terminal.run("etcdctl put /registry/a 1 && etcdctl put /registry/b 2 && etcdctl snapshot save etcd.db"),
            "--from dump.rdb --instance": lambda _: terminal.run("redis-cli mset a 1 b 2 c 3 && redis-cli --rdb dump.rdb"),
            "/etc/zookeeper/conf/zoo.cfg": lambda name: terminal.write(name, "dataDir=/var/lib/zookeeper\nclientPort=2181\n"),
            "--config serve.toml": lambda _: self.configure_fourth_node(),
        }

    def type_page(self, page: str) -> None:
        """Reports all outputs that differ from the page at its end."""
        commands = [dataclasses.replace(it, line=it.line.replace("cargo run --", "quorate")) for it in commands_of_page(page)]
        first = next((it.line for it in commands if not it.line.startswith(WITHOUT_CLUSTER)), None)
        if first and not first.startswith("quorate up"):
            self.start(self.terminal.cluster(config=CONFIG))
        differences = []
        try:
            for command in commands:
                with step(command.line):
                    differences.append(command.difference(self.type(self.prepare(command))))
        except AssertionError as error:
            error.add_note("".join(differences))
            raise
        if any(differences):
            pytest.fail("".join(differences), pytrace=False)

    def prepare(self, command: Command) -> Command:
        """Creates a command's inputs, and replaces its placeholders. Shortens its run, unless the page shows the output."""
        line = command.line
        for name in [name for name in self.missing if name in line]:
            self.missing.pop(name)(name)
        for long, short in () if command.shown else SHORTER:
            line = re.sub(long, short, line)
        line = re.sub("PID", lambda _: str(self.cluster[1].pid), line)
        line = re.sub("5f3a09c1", lambda _: f"{json.loads((self.cluster[1].dir / 'identity.json').read_text())['cluster']:x}", line)
        return dataclasses.replace(command, line=line)

    def type(self, command: Command) -> str:
        """Returns what the command has printed, on both outputs."""
        line = command.line
        if line.startswith("quorate up"):
            if "--port-offset" not in line:
                self.close()
            self.start(self.terminal.up(line))
            return self.cluster.log.read()
        if line.startswith("quorate serve"):
            self.enter_context(self.terminal.serving(line))
            return ""
        if line.startswith("python3 -m http.server"):
            self.enter_context(self.terminal.serving(line, "Serving HTTP"))
            return ""
        printed = self.terminal.type(command)
        if removed := re.search(r"(?:node remove|reconfig -remove) (\d+)", line):
            self.cluster.forget(self.cluster[int(removed[1])])
        return printed

    def start(self, cluster: LocalCluster) -> None:
        def press_ctrl_c(failure: object, *_: object) -> None:
            if not failure:
                cluster.finish()
                cluster.down()

        self.cluster = self.enter_context(cluster)
        self.push(press_ctrl_c)

    def fill_zookeeper(self, directory: str) -> None:
        """Creates a data directory with Apache ZooKeeper."""
        with Apache() as apache:
            with User().zookeeper(apache.host) as session:
                session.create("/kafka/config/topics", b"data", makepath=True)
            shutil.copytree(apache.data, directory, dirs_exist_ok=True)

    def configure_fourth_node(self) -> None:
        ip("address add 10.0.0.4/32 dev lo")
        members = [{"id": node.id, **{port: node.address(port) for port in ("member", "zookeeper", "admin")}} for node in self.cluster]
        members.append({"id": 4, "member": "10.0.0.4:7400", "zookeeper": "10.0.0.4:2181", "admin": "10.0.0.4:8080"})
        edit_config(self.terminal.dir / "serve.toml", {"node": 4, "data_dir": "/var/lib/quorate", "join": True, "members": members, **self.cluster.config})
