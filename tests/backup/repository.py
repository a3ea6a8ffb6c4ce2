"""A backup repository, as one user's commands see it."""

import dataclasses
import json
import secrets
import shlex
import subprocess
from pathlib import Path
from typing import Any, Self

from tests.harness import Cluster, User

PASSWORD = "the password of the repository"


def with_variables(user: User, variables: dict[str, str]) -> User:
    """The user's shell gets these variables instead of the key for the own cluster's S3."""
    return user.but(folder=None, variables={"QUORATE_CLUSTER": str(user.folder)} | variables)


def password_flag(folder: Path) -> str:
    (folder / "password").write_text(PASSWORD)
    return f"--password-file {folder}/password"


@dataclasses.dataclass(frozen=True)
class Repository:
    user: User
    # A directory, or an s3:// URL.
    address: str | Path
    # From `password_flag`.
    password: str = ""
    variables: dict[str, str] = dataclasses.field(default_factory=dict)

    @property
    def path(self) -> Path:
        return Path(self.address)

    @property
    def source(self) -> str:
        """What follows `--repository` or `--from`."""
        return f"{shlex.quote(str(self.address))} {self.password}"

    @property
    def backup(self) -> str:
        return "backup" if self.password else "backup --unencrypted-secrets"

    def but(self, **changes: Any) -> Self:
        return dataclasses.replace(self, **changes)

    def start(self, words: str, wrapper: str = "") -> subprocess.Popen[str]:
        return with_variables(self.user, self.variables).spawn(f"{wrapper} quorate {words} --repository {self.source} --json", stderr=subprocess.PIPE)

    def run(self, words: str, code: int = 0) -> Any:
        return finish(self.start(words), code)

    def back_up(self, flags: str = "", code: int = 0) -> Any:
        return self.run(f"{self.backup} {flags}", code)

    def prune(self, code: int = 0) -> Any:
        return self.run("backup prune --keep-last 1", code)

    def verify(self, code: int = 0) -> Any:
        return self.run("backup verify", code)

    def ids(self, code: int = 0) -> list[str]:
        return [it["id"] for it in self.run("backup list", code)]

    def largest_piece(self) -> Path:
        return max(self.path.glob("pieces/*/*"), key=lambda it: it.stat().st_size)

    def has_a_piece_above(self, size: int) -> bool:
        return any(it.stat().st_size > size for it in self.path.glob("pieces/*/*"))

    def check_file(self, path: str, content: bytes) -> None:
        """The administrator restores a file of the latest backup under another name."""
        assert self.user.cluster
        admin, copy = self.user.cluster.admin, f"/restored-{secrets.token_hex(4)}"
        self.but(user=admin).run(f"restore --path {path} --as {copy}")
        assert admin.webhdfs().get(copy) == content, f"{path} has come back with other content"
        delete(admin, copy)

    def new_cluster(self, voters: int = 1) -> Cluster:
        """It begins with the latest backup, and still needs `restore --finish`."""
        return Cluster(voters, init=f"--from {self.source}", healthy=False)


def finish(process: subprocess.Popen[str], code: int = 0) -> Any:
    """The command's JSON, or else its error."""
    output, errors = process.communicate(timeout=800)
    assert process.returncode == code and "panicked" not in errors, (process.args, process.returncode, output, errors)
    return json.loads(output) if output else errors


def left_out(report: dict[str, list[str]]) -> list[str]:
    return [it.split(":")[0] for it in report["left_out"]]


def put_random(user: User, path: str, size: int) -> bytes:
    content = secrets.token_bytes(size)
    user.webhdfs().put(path, content)
    return content


def delete(user: User, path: str) -> None:
    user.webhdfs().call("DELETE", path, "DELETE", recursive="true", skiptrash="true")


def flipped(content: bytes) -> bytes:
    return bytes([content[0] ^ 1]) + content[1:]
