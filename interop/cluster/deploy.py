"""Follows the deployment guides literally: sets up three hosts with TLS, and adds a fourth.

    deploy.py --quorate target/release/quorate              deploy.md and joining.md
    deploy.py --quorate target/release/quorate --by-hand    by-hand.md, which also replaces a host and upgrades all

Each host, including the workstation (`here`), has its own network and mount namespaces. A comment above each block selects its hosts:
`<!-- at: 1 2 3 -->`. With `file: PATH`, the block is written to that file. `STAND_INS` replaces sudo, scp, apt and systemctl, and the package is
a tar file; `interop/cluster/debian.py` tests the real package. Root is not required if user namespaces are enabled.
"""

import argparse
import json
import os
import re
import shutil
import socket
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, wait_until
from documented import commands

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
PAGES = Path(ROOT, "docs")
HOSTS, BIN, UNIT = "/run/hosts", "/run/stand-ins", os.path.join(ROOT, "packaging", "quorate.service")
PORTS = {"members": 7400, "ZooKeeper's clients": 2281, "etcd's clients": 2379}
# Matches the page's headings, code blocks and directives.
STEP = re.compile(
    r"^## (?P<section>[^\n]*)$"
    r"|^<!-- at: (?P<at>[\w ]+)(?:, file: (?P<file>\S+))? -->\n```\w+\n(?P<text>.*?)^```$"
    r"|^<!-- (?P<new>\d) becomes (?P<old>\d): (?P<sections>[^\n]*) -->$"
    r"|^<!-- host (?P<dead>\d) dies -->$"
    r"|^<!-- in place of (?P<table>\S+) -->\n```toml\n(?P<line>.*?)^```$", re.DOTALL | re.MULTILINE)

# Shell scripts by command name. /etc, /usr/bin and /var/lib are private to each host; home directories are shared for `scp`.
STAND_INS = {
    "sudo": """
if [ "$1" != -u ]; then exec "$@"; fi
user=$2; shift 2
if [ "$(id -u "$user")" = 0 ]; then exec "$@"; fi
exec setpriv --reuid "$user" --regid "$user" --init-groups "$@"
""",
    "scp": """
for to; do :; done
host=${to%%:*}
while [ $# -gt 1 ]; do cp "$1" "%(hosts)s/${host##*.}/" || exit 1; shift; done
""",
    "apt": """
# Keep an existing configuration.
if [ -e /etc/quorate/serve.toml ]; then but=--exclude=etc; fi
tar -xf "$2" -C / $but || exit 1
if ! getent passwd quorate >/dev/null; then
  { cat /etc/passwd; echo "quorate:x:%(user)d:%(user)d::/var/lib/quorate:/usr/sbin/nologin"; } >users
  { cat /etc/group; echo "quorate:x:%(user)d:"; } >groups
  mv users /etc/passwd && mv groups /etc/group || exit 1
  install -d -o quorate -m 700 /var/lib/quorate
fi
exec systemctl try-restart quorate
""",
    "systemctl": """
if [ "$1" = cat ]; then exec cat %(unit)s; fi
running=/var/lib/quorate.pid
if [ -e $running ]; then
  pid=$(cat $running)
  kill -TERM "$pid"; while readlink -q /proc/"$pid"/exe; do sleep 0.05; done >/dev/null
  rm $running
elif [ "$1" = try-restart ]; then
  exit 0
fi
setsid sudo -u quorate $(sed -n 's/^ExecStart=//p' %(unit)s) >>"$HOME/journal" 2>&1 </dev/null &
echo $! >$running
""",
}


class Host:
    """Runs commands in one host's namespaces."""

    def __init__(self, name):
        self.name, self.home = name, os.path.join(HOSTS, name)
        self.exports = ""
        os.makedirs(self.home)
        layers = "".join(
            "mkdir -p {0}/new {0}/work; mount -t overlay overlay -o lowerdir={1},upperdir={0}/new,workdir={0}/work {1}; ".format(
                os.path.join("/run/layers", name + place.replace("/", "-")), place)
            for place in ("/etc", "/usr/bin", "/var/lib"))
        # This process keeps the mount namespace alive.
        self.holder = subprocess.Popen(["unshare", "--mount", "sh", "-ec", layers + f"touch {self.home}/ready; exec sleep infinity"])
        wait_until(f"the files of host {name}", lambda: os.path.exists(self.home + "/ready"))

    def run(self, line):
        there = ["nsenter", "--target", str(self.holder.pid), "--mount", "--net"]
        return subprocess.run([*there, "bash", "-c", f"cd ~\n{self.exports}{line}"], env={**os.environ, "HOME": self.home}, stdin=subprocess.DEVNULL,
                              check=False, capture_output=True, text=True, timeout=120)

    def type(self, line):
        """Runs a command that must succeed. `quorate status` is retried until the cluster is healthy."""
        if line.startswith("export "):
            self.exports += line + "\n"
        wait = 60 if line.startswith(("quorate status", "sudo quorate status")) else 0
        end = time.monotonic() + wait
        while True:
            done = self.run(line)
            if done.returncode == 0:
                return done.stdout
            said = done.stdout[-3000:] + done.stderr[-3000:] + self.journal()
            assert time.monotonic() < end, f"{line}\non host {self.name} ended with {done.returncode}:\n{said}"
            time.sleep(0.5)

    def journal(self):
        return self.run("tail -n 20 journal 2>/dev/null").stdout

    def write(self, path, text):
        done = self.run(f"cat >{path} <<'END'\n{text}END")
        assert done.returncode == 0, done.stderr


class Hosts(namespaces.Network):
    """All hosts, indexed by the names that the page uses."""

    def __init__(self):
        super().__init__([1, 2, 3, 4])
        self.by_name = {"here": Host("here")}
        for i in self.hosts:
            with self.at(i):
                self.by_name[str(i)] = Host(str(i))

    @staticmethod
    def address(i):
        return f"10.0.0.{i}"

    def __getitem__(self, name):
        return self.by_name[name]


class Reader:
    """Does what the page says, step by step."""

    def __init__(self, hosts, record):
        self.hosts, self.record, self.section, self.typed = hosts, record, "", []
        self.living, self.cluster, self.config = ["1", "2", "3"], None, ""
        self.token = ""
        self.ids = {name: name for name in self.living}

    def read(self, page):
        for step in STEP.finditer(page):
            if step["section"]:
                self.section = step["section"]
            elif step["file"]:
                self.config = step["text"]
                for name in step["at"].split():
                    self.hosts[name].write(step["file"], self.config_of(name))
            elif step["at"]:
                self.typed.append((self.section, step["at"].split(), step["text"]))
                self.type(step["at"].split(), step["text"])
            elif step["new"]:
                self.join(step["new"], step["old"], step["sections"].split("; "))
            elif step["dead"]:
                self.hosts[step["dead"]].run("kill -9 $(cat /var/lib/quorate.pid)")
                self.living.remove(step["dead"])
            else:
                self.replace(step["table"], step["line"])

    def type(self, names, text):
        for name in names:
            for line in commands("sh", text):
                self.record.case("host {}: {}".format(name, line.split("  ")[0]), self.one, self.hosts[name], line)

    def one(self, host, line):
        said = host.type(line.replace("5f3a09c1", self.cluster or "5f3a09c1").replace("TOKEN", self.token))
        self.token = next(iter(re.findall(r"qrt1_\S+", said)), self.token)
        if " format " in line and not self.cluster:
            self.cluster = said.split()[-1]

    def config_of(self, name):
        return self.config.replace("node = 1 ", f"node = {self.ids[name]} ")

    def join(self, new, old, sections):
        """Repeats the setup on a new host, which takes the old host's node id."""
        moved = lambda text: text.replace(f"10.0.0.{old}", f"10.0.0.{new}")
        for section, names, text in self.typed:
            if section in sections and "here" not in names:
                self.type([new], moved(text))
        self.living.append(new)
        self.ids[new], self.config = old, moved(self.config)
        self.hosts[new].write("/etc/quorate/serve.toml", self.config_of(new).replace("\n", "\njoin = true\n", 1))

    def replace(self, table, line):
        """Members with the setting and members without it refuse each other: all restart together."""
        self.config, replaced = re.subn(re.escape(table) + r"\n(.+\n)+", lambda _: line, self.config)
        assert replaced == 1, table
        for name in self.living:
            self.hosts[name].write("/etc/quorate/serve.toml", self.config_of(name))
        for name in self.living:
            self.hosts[name].type("systemctl restart quorate")


def package(binary):
    """Returns a replacement for `packaging/deb`."""
    files = "/run/package"
    for source, path in ((binary, "/usr/bin/quorate"), (ROOT + "/packaging/serve.toml", "/etc/quorate/serve.toml")):
        os.makedirs(files + os.path.dirname(path), exist_ok=True)
        shutil.copy(source, files + path)
    return f"mkdir -p target/debian; tar -cf target/debian/quorate_0.1.0-1_amd64.deb -C {files} usr/bin/quorate etc/quorate/serve.toml"


def arrange(binary):
    """Installs the replacement commands and creates the hosts."""
    with open("/proc/self/uid_map") as ids:
        # An unprivileged user namespace has only one user.
        user = 7400 if int(ids.read().split()[2]) > 7400 else 0
    os.makedirs(BIN)
    for name, text in STAND_INS.items():
        with open(os.path.join(BIN, name), "w") as f:
            f.write("#!/bin/sh" + text % {"hosts": HOSTS, "user": user, "unit": UNIT})
        os.chmod(os.path.join(BIN, name), 0o755)
    os.environ["PATH"] = ":".join((BIN, os.environ["PATH"], "/usr/sbin", "/usr/share/zookeeper/bin"))
    make = package(binary)
    hosts = Hosts()
    here = hosts["here"]
    here.type(f"mkdir packaging; printf '#!/bin/sh\\n{make}\\n' >packaging/deb; chmod +x packaging/deb")
    return hosts


def reaches(address, port):
    try:
        socket.create_connection((address, port), 1).close()
        return True
    except OSError:
        return False


def firewall_keeps_to_the_page(hosts):
    open_ports = {who: reaches(hosts.address(1), port) for who, port in PORTS.items()}
    assert open_ports == {"members": False, "ZooKeeper's clients": True, "etcd's clients": True}, open_ports


def nothing_is_lost(reader):
    """Every remaining host must serve the first client's writes over TLS."""
    for name in reader.living:
        reader.hosts[name].type("quorate status --via 127.0.0.1:8080")
        for read in (f"kv --tls --servers 10.0.0.{name}:2379 get greeting", f"zk --tls --servers 10.0.0.{name}:2281 get /greeting"):
            said = reader.hosts["here"].type(f"quorate {read}")
            assert "hello" in said, said


def has_voters(hosts, voters):
    def is_reached():
        done = hosts["1"].run("quorate status --json --cluster /var/lib/quorate/admin")
        groups = [group["voters"] for node in json.loads(done.stdout or "{}").get("nodes", []) for group in node.get("groups", [])]
        return done.returncode == 0 and groups and all(found == voters for found in groups)
    wait_until(f"the voters {voters}", is_reached, 120, 0.5)
    assert "hello" in hosts["1"].type("quorate kv --cluster /var/lib/quorate/admin get greeting")


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--by-hand", action="store_true")
    args = parser.parse_args()
    shutil.copy(args.quorate, "/run/quorate")
    os.chmod("/run/quorate", 0o755)
    record = Record()
    hosts = arrange("/run/quorate")
    reader = Reader(hosts, record)
    if not args.by_hand:
        reader.read((PAGES / "running/deploy.md").read_text())
        record.case("three hosts vote", has_voters, hosts, [1, 2, 3])
        hosts["here"].type("scp target/debian/quorate_*.deb 10.0.0.4:")
        reader.read((PAGES / "running/joining.md").read_text())
        record.case("the new host votes too", has_voters, hosts, [1, 2, 3, 4])
        return record.close()
    reader.read((PAGES / "appendix/by-hand.md").read_text())
    record.case("the firewall lets clients in, and only members to the members' port", firewall_keeps_to_the_page, hosts)
    record.case("every host serves what was written first", nothing_is_lost, reader)
    return record.close()


if __name__ == "__main__":
    namespaces.enter()
    sys.exit(main())
