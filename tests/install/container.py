"""Runs a command as a container's first process, with the security context of the Kubernetes manifest. It needs root, and no engine.

The seccomp profile is the default of CRI-O and Podman.
"""

import contextlib
import errno
import json
import os
import platform
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.harness import PATIENCE_S, ROOT, processes, tools, wait_until
from tests.harness.verdict import Log

from .systemd_unit import ALLOW, EQUAL, ERRNO, NOT_EQUAL, PR_CAPBSET_DROP, PR_SET_NO_NEW_PRIVS, Comparison, Filter, prctl

PROFILE = Path("/usr/share/containers/seccomp.json")
NEEDS = (tools.REAL_ROOT, tools.Program(str(PROFILE), "golang-github-containers-common"))
UID = 7400


@dataclass
class Container:
    engine: subprocess.Popen[bytes]
    pid: int
    log: Log

    def exit_code(self) -> int:
        return self.engine.wait(PATIENCE_S)

    def stop(self) -> int:
        os.kill(self.pid, signal.SIGTERM)
        return self.exit_code()


@contextlib.contextmanager
def container(volume: Path, *command: object, **options: Any) -> Iterator[Container]:
    """The command runs in the volume. The options are `subprocess.Popen`'s."""
    os.chown(volume, UID, UID)
    words = ["unshare", "--pid", "--fork", "--mount-proc", sys.executable, "-m", __name__, volume, *command]
    with Log(volume / "container.log") as log, log.path.open("a") as output:
        streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
        with subprocess.Popen(list(map(str, words)), cwd=ROOT, **streams | options) as engine:
            try:
                yield Container(engine, wait_until("the first process", lambda: processes.descendants(engine.pid))[0], log)
            finally:
                processes.kill(*processes.descendants(engine.pid))


def default_profile() -> Filter:
    """Every call that the profile does not allow without capabilities fails."""
    rules, architecture = Filter(ERRNO | errno.ENOSYS), {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
    for rule in json.loads(PROFILE.read_text())["syscalls"]:
        needs = rule.get("includes", {})
        if rule["action"] == "SCMP_ACT_ALLOW" and "caps" not in needs and architecture in needs.get("arches", [architecture]):
            operators = {"SCMP_CMP_EQ": EQUAL, "SCMP_CMP_NE": NOT_EQUAL}
            for name in rule["names"]:
                rules.add(ALLOW, name, *(Comparison(it["index"], operators[it["op"]], it["value"]) for it in rule.get("args") or []))
    return rules


if __name__ == "__main__":
    profile = default_profile()
    os.chdir(sys.argv[1])
    for capability in range(int(Path("/proc/sys/kernel/cap_last_cap").read_text()) + 1):
        prctl(PR_CAPBSET_DROP, capability)
    os.setgroups([])
    os.setgid(UID)
    os.setuid(UID)
    prctl(PR_SET_NO_NEW_PRIVS, 1)
    profile.load()
    os.execvp(sys.argv[2], sys.argv[2:])
