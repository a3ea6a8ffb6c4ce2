"""Celery, RQ, Sidekiq and Django's cache, each on its own instance, while one of them does its worst to its Redis.

Each application gets a URL and the CA. It stores a backlog of 100 jobs or sessions, and then does one small job after another.
When its input ends, it must find the whole backlog. It must log no warning, and a plain client beside it must get no error.
"""

import os
import re
import subprocess
from pathlib import Path

import pytest
import redis

from tests.harness import MIB, PATIENCE_S, TARGET, background, expect_error, step, tools, wait_until

from .chains import KILLED, check_undisturbed, create_instance, kill_replicas, refusal, retry, settled, url_of, wait_until_busy
from .loads import counter, repeating

SOURCES, PYTHON = Path(__file__).with_name("clients"), TARGET / "redis-clients/python/bin/python"
# Job queues must never be evicted.
POLICIES = {"celery": "noeviction", "rq": "noeviction", "sidekiq": "noeviction", "django": "allkeys-lru"}
MAXMEMORY = 16 * MIB
COMPLAINT = re.compile(r"WARN|ERROR|CRITICAL|FATAL|Error|Traceback")


class Application:
    def __init__(self, user, name):
        self.name, self.output, self.log = name, user.home / f"{name}.out", user.home / f"{name}.err"
        program = ["ruby", SOURCES / "ruby/sidekiq_application.rb"] if name == "sidekiq" else [PYTHON, "-B", SOURCES / f"python/{name}_application.py"]
        variables = {"PATH": os.environ["PATH"], "REDIS_URL": url_of(user, name), "SSL_CERT_FILE": user.ca}
        with self.output.open("w") as output, self.log.open("w") as log:
            self.process = subprocess.Popen(program, env=variables, stdin=subprocess.PIPE, stdout=output, stderr=log)

    def rounds(self):
        return len(self.output.read_text().splitlines())

    def advance(self):
        """Waits for a round that starts after this call."""
        enough = self.rounds() + 2
        wait_until(f"a round of {self.name}", lambda: self.rounds() >= enough or self.process.poll() is not None, 240)
        assert self.process.poll() is None, f"{self.name} has ended:\n{self.log.read_text()[-3000:]}"

    def finish(self):
        self.process.communicate(timeout=600)
        log = self.log.read_text()
        assert self.process.returncode == 0 and not COMPLAINT.search(log), f"{self.name} ended with {self.process.returncode}:\n{log[-3000:]}"


def flood(user, name):
    """Writes four times what fits, through all nodes."""

    def write(node):
        pipeline, errors = user.redis(node).pipeline(False), []
        for batch in range(4 * MAXMEMORY // 3 // 500_000):
            for number in range(50):
                pipeline.set(f"flood:{node}:{batch}:{number}", bytes(10_000))
            errors += [it for it in pipeline.execute(raise_on_error=False) if it is not True]
        return errors

    writers = [background(write, node) for node in user.cluster]
    errors = {type(error) for writer in writers for error in writer.result()}
    assert errors == ({redis.exceptions.OutOfMemoryError} if POLICIES[name] == "noeviction" else set())
    assert MAXMEMORY / 2 < len(user.redis().keys("flood:*")) * 10_000 < MAXMEMORY * 1.25


def flush(user, _):
    client = user.redis()
    assert client.flushall() and client.script_flush() and client.dbsize() == 0


def kill(user, name):
    expect_error(KILLED)
    for number in range(3):
        assert user.redis().set("before the kill", number)
        settled(user.cluster, name)
        assert kill_replicas(user.cluster, name) == 3
        retry(user.redis().set, "probe", 1)
        assert int(user.redis().get("before the kill")) == number


@pytest.mark.long
@pytest.mark.needs(tools.Script(f"tests/redis/clients/setup {' '.join(POLICIES)}"))
@pytest.mark.parametrize("noisy", POLICIES)
def test_the_others_notice_nothing_while_one_floods_flushes_is_killed_and_loops(cluster, noisy):
    users = {name: create_instance(cluster, name, f"--maxmemory {MAXMEMORY} --policy {policy}") for name, policy in POLICIES.items()}
    applications = {name: Application(user, name) for name, user in users.items()}

    def advance():
        for application in applications.values():
            application.advance()

    advance()
    applications.pop(noisy).finish()
    with repeating(*(counter(users[name].redis(single_connection_client=True), "bystander") for name in applications)):
        for act in (flood, flush, kill):
            with step(act.__name__):
                act(users[noisy], noisy)
                advance()
        client, script = users[noisy].redis(), background(refusal, users[noisy].redis().eval, "while true do end", 0)
        wait_until_busy(client)
        advance()
        assert client.script_kill() and "killed" in script.result(PATIENCE_S)
    for application in applications.values():
        application.finish()
        check_undisturbed(cluster, application.name)
