"""`quorate status --watch` and `quorate top` as a person sees them: in a terminal, whose keys work, and which is afterwards as it was.

    terminal.py --quorate target/release/quorate

A node dies and comes back while the view is open. Then the same without colours, ended by a signal, and into a pipe.
"""

import argparse
import fcntl
import json
import os
import pty
import signal
import struct
import subprocess
import sys
import termios
import threading
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "etcd"))
from cluster import QuorateCluster, Record, wait_until
from etcd_kill import Gateway, b64
from kazoo_basics import close, connect

BEFORE = b"\x1b[?1049l"  # the screen that was there before
CURSOR = b"\x1b[?25h"


class Terminal:
    """A verb of quorate in a terminal of 40 lines and 160 columns."""

    def __init__(self, command, **environment):
        self.master, self.slave = pty.openpty()
        fcntl.ioctl(self.slave, termios.TIOCSWINSZ, struct.pack("HHHH", 40, 160, 0, 0))
        self.was, self.seen = termios.tcgetattr(self.slave), b""
        environment = {**{k: v for k, v in os.environ.items() if k != "NO_COLOR"}, "TERM": "xterm-256color", **environment}
        self.process = subprocess.Popen(command, stdin=self.slave, stdout=self.slave, stderr=self.slave, env=environment)
        threading.Thread(target=self.read, daemon=True).start()

    def read(self):
        while True:
            try:
                self.seen += os.read(self.master, 65536)
            except OSError:
                return

    def shows(self, *texts):
        """Waits until all of it is drawn after this call."""
        since = len(self.seen)
        wait_until("the terminal to show %s" % " and ".join(texts), lambda: all(text.encode() in self.seen[since:] for text in texts))

    def press(self, keys):
        os.write(self.master, keys)

    def ends(self):
        """Whoever ended it, the terminal is as it was."""
        assert self.process.wait(20) == 0, self.seen[-2000:]
        wait_until("the screen from before", lambda: BEFORE in self.seen and CURSOR in self.seen)
        assert termios.tcgetattr(self.slave) == self.was, "the terminal's modes were left changed"
        os.close(self.slave)
        os.close(self.master)


def watched(cluster):
    view = Terminal([cluster.binary, "status", "--dir", cluster.data, "--watch", "--interval", "0.2"])
    view.shows("n3", "all groups" if len({g["leader"] for g in cluster.status()[1]["groups"]}) == 1 else "coordination", "\x1b[32m")
    cluster.kill(3)
    view.shows("no answer from %s" % cluster.members()[3]["admin"])
    for i in (1, 2):
        cluster.kill(i)
    view.shows(*["no answer from %s" % cluster.members()[i]["admin"] for i in cluster.ids])
    for i in cluster.ids:
        start_alone(cluster, i)
    wait_until("all nodes to serve", lambda: all(node.get("serving") for node in cluster.status().values()))
    view.shows("serves")
    view.press(b"q")
    view.ends()


def start_alone(cluster, i):
    """Without waiting for it to serve, which needs another one."""
    subprocess.Popen([cluster.binary, "node", "start", "--dir", cluster.data, "--id", str(i)], stdout=subprocess.DEVNULL)


def without_colours(cluster):
    view = Terminal([cluster.binary, "status", "--dir", cluster.data, "--watch"], NO_COLOR="1")
    view.shows("serves")
    view.process.send_signal(signal.SIGTERM)
    view.ends()
    assert b"\x1b[32m" not in view.seen and b"\x1b[1m" not in view.seen


def busy(cluster):
    """Of both services."""
    client, stopping = connect(cluster.hosts), threading.Event()
    gateway = Gateway(cluster.members()[2]["etcd"])
    gateway.call("/v3/kv/range", {"key": b64("x")})
    caller = "%s:%d" % gateway.connection.sock.getsockname()

    def work():
        while not stopping.is_set():
            client.ensure_path("/busy")
            client.set("/busy", b"x")
            time.sleep(0.001)

    threading.Thread(target=work, daemon=True).start()
    try:
        view = Terminal([cluster.binary, "top", "--dir", cluster.data, "--interval", "0.2"])
        view.shows("requests/s", "by requests", "0x%x" % client.client_id[0])
        view.press(b"w")
        view.shows("by waiting requests")
        view.press(b"\x03")  # Ctrl-C
        view.ends()
        command = [cluster.binary, "top", "--dir", cluster.data, "--interval", "0.5", "--rounds", "2", "--json"]
        lines = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout.split("\n")
        looks = [json.loads(line) for line in lines if line]
        assert len(looks) == 2, lines
        assert any(one["service"] == "etcd" and one["address"] == caller for one in looks[1]["clients"]), looks[1]["clients"]
        rate = sum(node["requests_per_s"] for node in looks[1]["nodes"])
        mine = [one for one in looks[1]["clients"] if one["session"] == "0x%x" % client.client_id[0]]
        assert rate > 0 and mine and mine[0]["requests_per_s"] > 0, looks[1]
        return "%d requests a second" % rate
    finally:
        stopping.set()
        time.sleep(0.1)
        close(client)


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    record = Record()
    with QuorateCluster(parser.parse_args().quorate) as cluster:
        record.case("terminal: a live view survives all its nodes", watched, cluster)
        record.case("terminal: without colours, ended by a signal", without_colours, cluster)
        record.case("terminal: what a busy client does", busy, cluster)
    return record.close()


if __name__ == "__main__":
    sys.exit(main())
