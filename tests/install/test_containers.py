"""The commands of the images and of the manifest, as a container's first process without privileges."""

import os
import pty
import signal
import tempfile
from pathlib import Path

import pytest
import redis

from tests.harness import QUORATE, User, eventually, processes, run, step, tools, wait_until
from tests.workloads.guests import Lines

from .container import NEEDS, container
from .manifest import START_SCRIPT

pytestmark = pytest.mark.needs(*NEEDS)

DEVELOPMENT = ("quorate", "up", "--nodes", 1, "--listen", "0.0.0.0", "--dir", "dev")
INIT = ("quorate", "init", "--dir", "node", "--voters", 1, "--advertise", "127.0.0.1")
TERMINATED = 128 + signal.SIGTERM


@pytest.fixture(scope="module", autouse=True)
def _installed(system):
    for program in filter(Path.exists, (QUORATE, QUORATE.with_name("quorate-guest"))):
        Path("/usr/bin", program.name).touch()
        run("mount", "--bind", program, f"/usr/bin/{program.name}")


@pytest.fixture
def volume(monkeypatch):
    monkeypatch.setenv("PATH", f"{os.defpath}:/usr/sbin")
    return Path(tempfile.mkdtemp())


def processes_with(first, word):
    def has_word(pid):
        try:
            return word in Path(f"/proc/{pid}/cmdline").read_text().split("\0")
        except OSError:
            return False

    return list(filter(has_word, [first, *processes.descendants(first)]))


def administrator(volume):
    admin = User(home=volume, variables={"QUORATE_CLUSTER": str(volume / "node/admin")})
    eventually(lambda: admin.shell("quorate user list; quorate fs ls /"))
    return admin


def test_the_development_container_ends_with_its_node_and_restarts_with_its_data(volume):
    ready, user = volume / "dev/ready", User(home=volume)
    with container(volume, *DEVELOPMENT) as first:
        wait_until("the announcement", ready.exists)
        user.quorate("kv --servers 127.0.0.1:2379 put greeting hello")
        processes.kill(*processes_with(first.pid, "serve"))
        assert first.exit_code() == 69 and "no node is left" in first.log.read() and not ready.exists()
    with container(volume, *DEVELOPMENT) as second:
        wait_until("the announcement", ready.exists)
        assert "hello" in user.quorate("kv --servers 127.0.0.1:2379 get greeting")
        assert second.stop() == 0


def test_up_goes_on_while_a_node_is_left_and_orphans_are_reaped(volume):
    with container(volume, "quorate", "up", "--dir", "dev") as it:
        wait_until("the announcement", (volume / "dev/ready").exists)
        eventually(lambda: User().redis("127.0.0.1:6379").set("key", "value"), redis.RedisError)
        node = processes_with(it.pid, "serve")[0]
        orphans = wait_until("the node's Redis process", lambda: processes.descendants(node))
        processes.kill(node)
        wait_until("no zombie", lambda: not any(Path(f"/proc/{pid}").exists() for pid in orphans))
        wait_until("the advice", lambda: "quorate node start" in it.log.read())
        assert it.stop() == 0


def test_join_stops_while_it_waits_for_the_cluster(volume):
    (volume / "secret").write_text("s" * 44)
    with container(volume, "quorate", "join", "--dir", "node", "--secret-file", "secret", "--advertise", "127.0.0.1", "--via", "127.0.0.1:1") as it:
        wait_until("the first attempt", lambda: "waiting for the cluster" in it.log.read())
        assert it.stop() == TERMINATED


@pytest.mark.parametrize("command", [(*INIT, "--secret-file", "pipe"), ("quorate", "serve", "--config", "pipe"), (*DEVELOPMENT, "--apply", "pipe")])
def test_a_command_stops_before_its_node_runs(volume, command):
    """Each waits for a file that never ends."""
    os.mkfifo(volume / "pipe")
    with container(volume, *command) as it, (volume / "pipe").open("w"):
        assert it.stop() == TERMINATED


def test_the_manifests_script_stops_during_init(volume):
    (volume / "quorate").write_text("#!/bin/sh\necho $1\nexec sleep 1000\n")
    (volume / "quorate").chmod(0o755)
    variables = [f"PATH={volume}:{os.defpath}", "HOSTNAME=quorate-0", "NAMESPACE=default", "CLUSTER_DOMAIN=cluster.local"]
    with container(volume, "env", *variables, "sh", "-c", START_SCRIPT) as it:
        wait_until("init", lambda: "init" in it.log.read())
        assert it.stop() == TERMINATED


def test_a_command_keeps_its_exit_code(volume):
    with container(volume, "quorate", "serve", "--config", "absent.toml") as it:
        assert it.exit_code() == 78 and "absent.toml" in it.log.read()


def test_ctrl_c_at_a_terminal_stops_up(volume):
    keyboard, terminal = pty.openpty()
    with container(volume, "setsid", "--ctty", *DEVELOPMENT, stdin=terminal) as it:
        wait_until("the announcement", (volume / "dev/ready").exists)
        os.write(keyboard, b"\x03")
        assert it.exit_code() == 0
    os.close(keyboard)
    os.close(terminal)


def test_no_command_line_keeps_the_token(volume):
    """Tasks can read the command lines of all processes."""
    other = Path(tempfile.mkdtemp())
    with container(volume, *INIT):
        token = administrator(volume).quorate("invite --role worker").strip()
        with container(other, "quorate", "join", token, "--dir", "node", "--advertise", "127.0.0.1", "--port-offset", 1) as worker:
            wait_until("the worker's node", lambda: processes_with(worker.pid, "serve"))
            assert not processes_with(worker.pid, token)


def test_a_node_runs_confined_tasks_restarts_and_stops(volume):
    with container(volume, *INIT) as it:
        admin = administrator(volume)
        with step("a task runs, and reaches neither the node's secrets nor the first process"):
            (volume / "task.sh").write_text(f"cat; cat {volume}/node/admin/token; kill -0 1 && echo signalled; touch f && chmod 600 f && echo end")
            admin.quorate("fs put - /in", input="line\n")
            admin.quorate("mr run --mapper 'sh task.sh' --file task.sh --reduces 0 --attempts 1 --input /in --output /out")
            assert admin.quorate("fs cat '/out/part-*'").split() == ["line", "end"]
        with step("the container outlasts a restart of its node"):
            admin.quorate("restart --allow-downtime")
        assert it.stop() == 0 and "stop=Graceful" in it.log.read()


@pytest.mark.needs(tools.GUESTS)
def test_a_guest_runs(volume):
    with container(volume, *INIT):
        administrator(volume).quorate(f"guest run kv {tools.GUESTS.path}/kv.wasm --port 4000")
        with Lines(User().socket("guests", "127.0.0.1:4000")) as connection:
            assert connection.ask("INCR x") == ":1"
