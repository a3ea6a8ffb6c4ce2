"""Hosts with their own network, /etc, /usr/bin and /var/lib, on which an operator types commands."""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "cluster"))
import deploy
import namespaces
from cluster import wait_until
from transcript import Transcript

PATIENCE_S = 300
COMMAND_S_MAX = 1200
SERVICE_USER = 7400
PID_FILE = "/var/lib/quorate.pid"
# It never restarts a node that has ended, so that a crash fails the drill.
SYSTEMCTL = f"""#!/bin/sh
if [ "$1" = cat ]; then exec cat {deploy.UNIT}; fi
if [ -e {PID_FILE} ]; then
  case $1 in start | enable) exit 0 ;; esac
  pid=$(cat {PID_FILE})
  kill -TERM "$pid"; while readlink -q /proc/"$pid"/exe; do sleep 0.1; done >/dev/null
  rm {PID_FILE}
fi
if [ "$1" = stop ]; then exit 0; fi
cd / && umask 077
setsid sudo -u quorate $(sed -n 's/^ExecStart=//p' {deploy.UNIT}) >>"$HOME/journal" 2>&1 </dev/null &
echo $! >{PID_FILE}
"""


class Network(namespaces.Network):
    @staticmethod
    def address(i: int) -> str:
        return f"10.0.0.{i}"


def install_stand_in(name: str, script: str) -> None:
    Path(deploy.BIN, name).write_text(script)
    Path(deploy.BIN, name).chmod(0o755)


def install_stand_ins() -> None:
    """Replaces sudo and systemctl."""
    os.makedirs(deploy.BIN)
    install_stand_in("sudo", "#!/bin/sh" + deploy.STAND_INS["sudo"])
    install_stand_in("systemctl", SYSTEMCTL)
    os.environ["PATH"] = f"{deploy.BIN}:/usr/bin:{os.environ['PATH']}:/usr/sbin"


class Host:
    """A host in the network namespace of the thread that creates it."""

    def __init__(self, name: str, address: str, transcript: Transcript, logs: Path) -> None:
        self.name = name
        self.address = address
        self.transcript = transcript
        self.logs = logs
        self.typed: list[str] = []
        self.holder: int = deploy.Host(name).holder.pid
        self.home = Path(deploy.HOSTS, name)
        (self.home / "journal").symlink_to(logs / f"{name}.log")

    def path(self, absolute: str) -> Path:
        """Where the drill sees a file of this host."""
        return Path(f"/proc/{self.holder}/root{absolute}")

    def shell(self, line: str) -> list[str]:
        return ["nsenter", "--target", str(self.holder), "--mount", "--net", "env", f"HOME={self.home}", "bash", "-c", f"cd ~ && {line}"]

    def run(self, line: str, errors: int = subprocess.PIPE) -> subprocess.CompletedProcess[str]:
        """Runs a command that the transcript leaves out."""
        assert "--force" not in line, line
        self.typed.append(line)
        return subprocess.run(self.shell(line), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=errors, text=True, timeout=COMMAND_S_MAX, check=False)

    def type(self, line: str, status: int = 0) -> str:
        """Runs a command once, and returns all that it has printed."""
        self.transcript.command(self.name, line)
        done = self.run(line, errors=subprocess.STDOUT)
        printed = done.stdout
        self.transcript.outcome(printed, done.returncode)
        assert done.returncode == status, f"`{line}` on {self.name} ended with {done.returncode}, not {status}:\n{printed}"
        return printed

    def spawn(self, program: str, line: str) -> subprocess.Popen[bytes]:
        self.transcript.command(self.name, f"{line} &")
        with (self.logs / f"{self.name}-{program}.log").open("ab") as log:
            return subprocess.Popen(self.shell(f"exec {line}"), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def send(self, folder: str, to: "Host", place: str = "") -> None:
        """Copies a folder from the home directory to another host."""
        self.transcript.command(self.name, f"scp -r {folder} {to.name}:{place}")
        shutil.copytree(self.home / folder, to.path(place) if place else to.home / folder, dirs_exist_ok=True)

    def install_package(self, binary: Path) -> None:
        """Leaves what the Debian package does."""
        for file, entry in (("passwd", f"{SERVICE_USER}:{SERVICE_USER}::/var/lib/quorate:/usr/sbin/nologin"), ("group", f"{SERVICE_USER}:")):
            others = [line for line in self.path(f"/etc/{file}").read_text().splitlines() if not line.startswith("quorate:")]
            self.path(f"/etc/{file}").write_text("\n".join([*others, f"quorate:x:{entry}\n"]))
        for line in (
            "install -d -o quorate -g quorate -m 700 /var/lib/quorate",
            f"install -D -m 644 {deploy.ROOT}/packaging/serve.toml /etc/quorate/serve.toml",
            f"install {binary} /usr/bin/quorate",
        ):
            subprocess.run(self.shell(line), check=True)

    def node_id(self) -> int:
        node, = re.findall(r"^node = (\d+)$", self.path("/var/lib/quorate/quorate.toml").read_text(), re.MULTILINE)
        return int(node)

    def node_process(self) -> Path:
        return Path("/proc", self.path(PID_FILE).read_text().strip())

    def has_crashed(self) -> bool:
        return self.path(PID_FILE).exists() and not (self.node_process() / "exe").exists()

    def kill_node(self) -> None:
        """Kills the node and its children."""
        os.killpg(int(self.node_process().name), signal.SIGKILL)
        wait_until(f"the end of the node on {self.name}", self.has_crashed, PATIENCE_S)
        self.path(PID_FILE).unlink()

    def destroy(self) -> None:
        """The host falls silent, and its files are gone."""
        self.transcript.note(f"{self.name} is lost, with all its files")
        subprocess.run(self.shell("ip link set eth0 down"), check=True)
        self.kill_node()
        os.kill(self.holder, signal.SIGKILL)
        shutil.rmtree(self.home)

    def renumber(self, address: str) -> None:
        self.type(f"sudo ip address flush dev eth0 && sudo ip address add {address}/24 dev eth0")
        self.address = address
