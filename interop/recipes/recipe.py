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

from cluster import wait_until
from secure_cluster import HOST, SecureCluster

ROOT = Path(__file__).resolve().parents[2]
BLOCK = re.compile(r"^<!-- (?:step|file): (\S+) -->\n```\w+\n(.*?)^```$", re.DOTALL | re.MULTILINE)
VOTER = re.compile(r"10\.0\.0\.([123]):(\d+)")
TIMEOUT_S = 300


class Recipe:
    def __init__(self, name: str, cluster: SecureCluster) -> None:
        page = (ROOT / "docs" / "recipes" / f"{name}.md").read_text()
        page = VOTER.sub(lambda voter: f"{HOST}:{int(voter[2]) + int(voter[1]) - 1}", page)
        page = page.replace("s3.example.com", "localhost")
        self.blocks: dict[str, str] = dict(BLOCK.findall(page))
        assert page.count("```") == 2 * len(self.blocks), "each code block needs a name of its own"
        self.unused = set(self.blocks)
        self.cluster = cluster
        self.home = Path(tempfile.mkdtemp())
        self.unix_user = "root"
        self.keys: dict[str, str] = {}
        self.server: subprocess.Popen[bytes] | None = None
        programs = (ROOT / "target" / "recipes" / name / "bin").resolve()
        # The application inherits no credentials or proxy, and must not ask a cloud's metadata service for any.
        self.environment = {"PATH": f"{programs}:/usr/bin:/usr/sbin", "HOME": str(self.home), "AWS_EC2_METADATA_DISABLED": "true"}

    def block(self, name: str) -> str:
        self.unused.discard(name)
        return self.blocks[name]

    def add_user(self, name: str, folder: str, unix_user: str = "root") -> None:
        """Runs the step `user` as the administrator, and hands the folder to the Unix user, who runs all later commands."""
        self.cluster.shell(self.cluster.admin, self.block("user").replace("sudo quorate", "quorate"))
        self.cluster.wait_for_user(name)
        shutil.copytree(self.cluster.dir / name, folder)
        self.run(f"chown -R {unix_user} {folder} .")
        self.unix_user = unix_user
        access_key, secret_key = self.run(f". {folder}/s3.env; echo $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY").split()
        self.keys = {"ACCESS_KEY": access_key, "SECRET_KEY": secret_key}

    def write_file(self, path: str) -> None:
        text = self.block(path)
        for placeholder, key in self.keys.items():
            text = text.replace(placeholder, key)
        (self.home / path).write_text(text)

    def shell(self, script: str) -> list[str]:
        return ["setpriv", "--reuid", self.unix_user, "--regid", self.unix_user, "--init-groups", "bash", "-eo", "pipefail", "-c", script]

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.shell(script), cwd=self.home, env=self.environment, input="", capture_output=True, text=True, timeout=TIMEOUT_S, check=False)

    def run(self, script: str) -> str:
        done = self.attempt(script)
        assert done.returncode == 0, f"{script}\nended with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        """Fails at once if the application's server has ended."""
        def holds() -> object:
            assert self.server and self.server.poll() is None, "the server has ended"
            return condition()
        wait_until(what, holds, TIMEOUT_S, 1)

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

    def kill_leader(self) -> None:
        """Makes node 2 the leader first, because the S3 clients know only node 1."""
        self.cluster.quorate("node", "lead", "2")
        self.cluster.kill(2)
