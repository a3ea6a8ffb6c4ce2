"""`quorate status --watch` and `quorate top` in a terminal: their keys work, and they leave it as it was."""

import contextlib
import json
import os
import pty
import termios

from tests.harness import PATIENCE_S, background, faults, wait_until
from tests.workloads import ZooKeeperLoad

GREEN, BOLD, FORMER_SCREEN, CURSOR = "\x1b[32m", "\x1b[1m", "\x1b[?1049l", "\x1b[?25h"


class Terminal:
    """The `with` block must make the command end."""

    def __init__(self, user, line):
        self.screen, self.device = pty.openpty()
        termios.tcsetwinsize(self.device, (40, 160))
        self.modes, self.seen = termios.tcgetattr(self.device), ""
        self.process = user.spawn(f"env -u NO_COLOR TERM=xterm-256color {line}", stdin=self.device, stdout=self.device)
        self.reader = background(self.read)

    def read(self):
        # Linux reports the end of a terminal as an error.
        with contextlib.suppress(OSError):
            while True:
                self.seen += os.read(self.screen, 1 << 16).decode(errors="replace")

    def shows(self, *texts):
        """Waits until they are drawn after this call."""
        start = len(self.seen)
        wait_until(f"{texts} in the terminal", lambda: all(it in self.seen[start:] for it in texts))

    def press(self, key):
        os.write(self.screen, key.encode())

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        if failure:
            print(repr(self.seen[-2000:]))
            self.process.kill()
        code, modes = self.process.wait(PATIENCE_S), termios.tcgetattr(self.device)
        os.close(self.device)
        self.reader.result()
        os.close(self.screen)
        assert failure or (code == 0 and modes == self.modes and FORMER_SCREEN in self.seen and CURSOR in self.seen)


def test_a_view_without_colours_ends_by_a_signal(admin):
    with Terminal(admin, "NO_COLOR=1 quorate status --watch") as view:
        view.shows("serves")
        view.process.terminate()
    assert GREEN not in view.seen and BOLD not in view.seen


def test_top_shows_what_a_client_does(shared, admin):
    with ZooKeeperLoad(shared, nodes=[shared[1]], pause_s=0.01, timeout_s=40) as load, admin.etcd(2) as etcd:
        session = hex(load.clients[0].connection.client_id[0])
        with Terminal(admin, "quorate top --interval 0.2") as view:
            view.shows("requests/s", "by requests", session)
            view.press("w")
            view.shows("by waiting requests")
            view.press("\x03")  # Ctrl-C
        etcd.get("x")
        _, last = map(json.loads, admin.quorate("top --rounds 2 --json").strip().split("\n\n"))
        assert ("etcd", "{}:{}".format(*etcd.connection.sock.getsockname())) in [(it["service"], it["address"]) for it in last["clients"]]
        assert any(it["requests_per_s"] for it in last["nodes"]) and any(it["requests_per_s"] for it in last["clients"] if it["session"] == session)


def test_a_live_view_outlasts_all_its_nodes(shared, admin):
    silences = [f"no answer from {node.address('admin')}" for node in shared]
    with Terminal(admin, "quorate status --watch --interval 0.2") as view:
        view.shows("n3", "all groups" if len({it["leader"] for it in shared[1].groups().values()}) == 1 else "coordination", GREEN)
        with faults.cut(shared[3]):
            view.shows(silences[2])
            with faults.killed(shared[1], shared[2]):
                view.shows(*silences)
        shared.wait_until_healthy()
        view.shows("serves")
        view.press("q")
