"""A page of docs/recipes, and the host of its application.

A comment above each code block names it: `<!-- step: NAME -->` for commands, and `<!-- file: PATH -->` for a file.
"""

import contextlib
import re
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from tests.harness import TARGET, Cluster, User, faults, run, wait_until
from tests.harness.processes import Done
from tests.manual.pages import DOCS

INSTALLED = TARGET / "recipes"
BLOCK = re.compile(r"^<!-- (?:step|file): (\S+) -->\n```\w+\n(.*?)^```$", re.DOTALL | re.MULTILINE)
VOTER = re.compile(r"10\.0\.0\.([123])\b")
TIMEOUT_S = 300


class Recipe:
    def __init__(self, name: str, cluster: Cluster) -> None:
        page = VOTER.sub(lambda voter: cluster[int(voter[1])].host.address, (DOCS / "recipes" / f"{name}.md").read_text())
        self.blocks: dict[str, str] = dict(BLOCK.findall(page))
        assert page.count("```") == 2 * len(self.blocks), "each code block needs a name of its own"
        self.unused = set(self.blocks)
        self.cluster = cluster
        self.home = Path(tempfile.mkdtemp())
        self.unix_user = "root"
        self.keys: dict[str, str] = {}
        self.server: subprocess.Popen[bytes] | None = None
        programs = (INSTALLED / name / "bin").resolve()
        # The application inherits no credentials or proxy, and must not ask a cloud's metadata service for any.
        self.environment = {"PATH": f"{programs}:/usr/bin:/usr/sbin", "HOME": str(self.home), "AWS_EC2_METADATA_DISABLED": "true"}

    def block(self, name: str) -> str:
        self.unused.discard(name)
        return self.blocks[name]

    def create_user(self, name: str, commands: str) -> User:
        self.cluster.admin.shell(commands.replace("sudo quorate", "quorate"))
        user = User(self.cluster, name, home=self.home).with_folder(self.cluster.admin.home / name)
        wait_until(f"{name} on all nodes", lambda: all(user.request("GET", "/roles", at=node).status != 401 for node in self.cluster))
        return user

    def add_user(self, name: str, folder: str, unix_user: str = "root") -> None:
        """Runs the step `user` as the administrator, and hands the folder to the Unix user, who runs all later commands."""
        access_key, secret_key = self.create_user(name, self.block("user")).s3_key
        shutil.copytree(self.cluster.admin.home / name, folder)
        self.run(f"chown -R {unix_user} {folder} .")
        self.unix_user = unix_user
        self.keys = {"ACCESS_KEY": access_key, "SECRET_KEY": secret_key}

    def write_file(self, path: str) -> None:
        text = self.block(path)
        for placeholder, key in self.keys.items():
            text = text.replace(placeholder, key)
        (self.home / path).write_text(text)

    def shell(self, script: str) -> list[str]:
        return ["setpriv", "--reuid", self.unix_user, "--regid", self.unix_user, "--init-groups", "bash", "-eo", "pipefail", "-c", script]

    def attempt(self, script: str, code: int | None = None) -> Done:
        return run(*self.shell(script), cwd=self.home, env=self.environment, code=code, timeout=TIMEOUT_S)

    def run(self, script: str) -> str:
        return self.attempt(script, 0).stdout.strip()

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        """Fails at once if the application's server has ended."""
        def holds() -> object:
            assert self.server and self.server.poll() is None, "the server has ended"
            return condition()
        wait_until(what, holds, TIMEOUT_S)

    @contextlib.contextmanager
    def serving(self, script: str, ready: str, stop: signal.Signals = signal.SIGTERM) -> Iterator[None]:
        """Runs a script that ends with the application's server, and waits until the command `ready` succeeds."""
        *preparation, command = script.replace("\\\n", " ").splitlines()
        log = self.home / "server.log"
        with log.open("wb") as out:
            shell = self.shell("\n".join([*preparation, f"exec {command}"]))
            self.server = subprocess.Popen(shell, cwd=self.home, env=self.environment, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
        try:
            self.wait_until(f"the success of `{ready}`", lambda: self.attempt(ready).returncode == 0)
            yield
            assert self.server.poll() is None, "the server has ended"
        except Exception:
            print(log.read_text(errors="replace")[-4000:])
            raise
        finally:
            self.server.send_signal(stop)
            self.server.wait(TIMEOUT_S)

    def lose_leader(self, fault: faults.Fault) -> None:
        """Makes node 2 the leader first, because the S3 clients know only node 1."""
        self.cluster.quorate("node lead 2")
        faults.lasting(fault, self.cluster[2])
