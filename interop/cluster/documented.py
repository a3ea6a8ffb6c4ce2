"""Runs every command in the README and docs/, except for the pages that have scripts of their own (`RUN_ELSEWHERE`).

    documented.py --quorate target/release/quorate [PAGE ...]

Each page gets one directory and one `quorate up` cluster on the default ports, so later blocks see the effects of earlier ones. If the page starts
another cluster on those ports, the previous one is stopped. Input files are created first (`THINGS`), and long runs are shortened (`SHORTER`).
A command must exit with 0, or with the code in its comment (`# ... exits with 1`). Namespaces keep /etc, /tmp, /var/lib and the ports private.

To skip a command, put this above its block: `<!-- not run: FIRST WORDS: REASON -->`.
"""

import argparse
import glob
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from kazoo.security import make_digest_acl_credential

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
sys.path.append(str(Path(__file__).resolve().parents[1] / "zookeeper"))
import namespaces
from apache import ApacheZooKeeper
from cluster import Record, is_free, wait_until
from kazoo_basics import close, connect

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
BIN, SCRATCH = "/run/bin", "/run/documented"
BLOCK = re.compile(r"((?:^<!-- not run: .*? -->\n)*)^```(\w+)\n(.*?)^```", re.S | re.M)
MARK = re.compile(r"<!-- not run: (.*?): (.*?) -->")
SHORTER = (
    (r"--(seconds|duration) \w+", "--duration 1s"), (r"--seeds \d+", "--seeds 3"), (r"--clients 100\b", "--clients 10"),
    (r"quorate (bench \w+|verify)(?!.*--duration)", r"\g<0> --duration 1s"),
    (r"quorate (top|status --watch)(?!.*--rounds)", r"\g<0> --rounds 1"),
)
# By `deploy.py`, `interop/year/runbooks.py` and `interop/recipes/`.
RUN_ELSEWHERE = ("docs/running/deploy.md", "docs/running/joining.md", "docs/runbooks/", "docs/recipes/")
# A block of the appendix that `deploy.py` runs.
ON_HOSTS = re.compile(r"^<!-- at: .*?^```$", re.S | re.M)
STAYS = ("quorate up", "quorate serve", "python3 -m http.server")
LINEARIZABLE = (
    '{"client":1,"f":"write","key":"x","value":1,"call":100,"return":250}\n'
    '{"client":2,"f":"read","key":"x","call":260,"return":300,"result":1}\n'
)
JEPSEN = (
    "{:process 1 :type :invoke :f :write :value 1}\n{:process 1 :type :ok :f :write :value 1}\n"
    "{:process 2 :type :invoke :f :read :value nil}\n{:process 2 :type :ok :f :read :value 1}\n"
)
CONFIG = 'reconfig_enabled = true\nsuper_digest = "%s"\n' % make_digest_acl_credential("super", "secret")


class Typist:
    """Runs the commands of one page."""

    def __init__(self, page):
        self.page = page
        self.dir = os.path.join(SCRATCH, page.replace("/", "-"))
        self.cluster = os.path.join(self.dir, "quorate-data")
        self.running, self.exports, self.missing = [], [], dict(THINGS)
        os.makedirs(self.dir)

    def __enter__(self):
        return self

    def type_page(self, record):
        lines = list(runnable(self.page))
        if lines and not lines[0].startswith("quorate up"):
            self.write("config.toml", CONFIG)
            self.leave_running("quorate up --dir %s --config config.toml" % self.cluster)
        for line in lines:
            record.case("%s: %s" % (self.page, line.splitlines()[0].split("  ")[0]), self.type, line)

    def run(self, line):
        """Runs a command with the variables that the page has exported so far."""
        script = "\n".join([*self.exports, line])
        return subprocess.run(["bash", "-c", script], cwd=self.dir, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=120)

    def __exit__(self, *_):
        self.stop()
        for made in (self.dir, "/var/lib/quorate", "/etc/quorate"):
            shutil.rmtree(made, ignore_errors=True)

    def write(self, name, text, mode=0o644):
        path = os.path.join(self.dir, name)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "w") as f:
            f.write(text)
        os.chmod(path, mode)

    def members(self):
        with open(os.path.join(self.cluster, "cluster.json")) as f:
            return json.load(f)["nodes"]

    def prepare(self, line):
        """Creates the input files that a command mentions, once per page."""
        for name in [name for name in self.missing if name in line]:
            self.missing.pop(name)(self, name)

    def type(self, line):
        self.prepare(line)
        for long, short in SHORTER:
            line = re.sub(long, short, line)
        for word, meant in MEANT.items():
            if word in line:
                line = line.replace(word, meant(self))
        if line.startswith(STAYS):
            if line.startswith("quorate up") and "--port-offset" not in line:
                self.stop()
            return self.leave_running(line)
        done = self.run(line)
        if line.startswith("export "):
            self.exports.append(line)
        wanted = re.search(r"#.*\bexits with (\d+)", line)
        assert done.returncode == int(wanted[1] if wanted else 0), "%s\nended with %d:\n%s%s" % (line, done.returncode, done.stdout[-3000:], done.stderr[-3000:])

    def leave_running(self, line):
        """Starts a server, which `stop` later ends with Ctrl-C."""
        log = open(os.path.join(self.dir, "%d.log" % len(self.running)), "w+")
        process = subprocess.Popen(["bash", "-c", "exec " + line], cwd=self.dir, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.running.append((line, process, log))

        def serves():
            log.seek(0)
            assert process.poll() is None, "%s\nended with %s:\n%s" % (line, process.poll(), log.read()[-3000:])
            if "http.server" in line:
                return not is_free(8000)
            return ("Ctrl-C stops" if line.startswith("quorate up") else "opened the log") in log.read()
        wait_until("`%s` serving" % line, serves, 60)

    def stop(self):
        for line, process, log in reversed(self.running):
            if process.poll() is None:
                process.send_signal(signal.SIGINT)
            status = process.wait(30)
            log.close()
            # The signal may arrive before the process has installed its handler.
            assert status in (0, -signal.SIGINT), "%s\nended with %d after Ctrl-C" % (line, status)
        self.running = []


def zookeeper_files(_, directory):
    """Creates a data directory with Debian's ZooKeeper."""
    apache = ApacheZooKeeper(SCRATCH + "/apache")
    with apache:
        client = connect(apache.host)
        client.create("/from-zookeeper", b"data")
        close(client)
    shutil.copytree(apache.data, directory, dirs_exist_ok=True)
    shutil.rmtree(apache.dir)


def zoo_cfg(typist, file):
    """Creates that directory and a zoo.cfg that points to it."""
    typist.prepare("/var/lib/zookeeper")
    os.makedirs(os.path.dirname(file), exist_ok=True)
    with open(file, "w") as f:
        f.write("dataDir=/var/lib/zookeeper\nclientPort=2181\n")


def newcomer(typist, name):
    """The configuration of a fourth node, which waits to be added."""
    own = {"id": 4, "member": "10.0.0.4:7400", "zookeeper": "10.0.0.4:2181", "admin": "10.0.0.4:8080"}
    text = 'node = 4\ndata_dir = "/var/lib/quorate"\njoin = true\n'
    for member in [*typist.members(), own]:
        text += "\n[[members]]\n" + "".join("%s = %s\n" % (key, json.dumps(member[key])) for key in own)
    typist.write(name, text)


def web_site(typist, _):
    if is_free(8000):
        typist.leave_running("python3 -m http.server 8000 --bind 127.0.0.1 --directory %s/docs" % ROOT)


def cluster_id(typist):
    with open(os.path.join(typist.cluster, "n1", "identity.json")) as f:
        return "%x" % json.load(f)["cluster"]


# Input files that commands mention, and the functions that create them.
THINGS = {
    "127.0.0.1:8000": web_site,
    "examples/search": lambda typist, _: os.symlink(ROOT + "/examples", typist.dir + "/examples"),
    "./job.sh": lambda typist, name: typist.write(name, "#!/bin/sh\ntrue\n", 0o755),
    "target/guests": lambda typist, name: typist.run("mkdir -p %s && cp %s/*.wasm %s" % (name, BIN, name)),
    "history.edn": lambda typist, name: typist.write(name, JEPSEN),
    "history.jsonl": lambda typist, name: typist.write(name, LINEARIZABLE),
    "reads.jsonl": lambda typist, name: typist.write(name, LINEARIZABLE),
    "/var/lib/zookeeper": zookeeper_files,
    "/etc/zookeeper/conf/zoo.cfg": zoo_cfg,
    "--config serve.toml": lambda typist, _: newcomer(typist, "serve.toml"),
}
# Placeholders, and the functions that return their values.
MEANT = {
    "PID": lambda typist: str(next(node["pid"] for node in typist.members() if node["id"] == 1)),
    "5f3a09c1": cluster_id,
}


def runnable(page):
    """Yields the commands of a page, and reports those that it marks as not run."""
    with open(os.path.join(ROOT, page)) as f:
        blocks = [block for block in BLOCK.findall(ON_HOSTS.sub("", f.read())) if block[1] in ("sh", "python", "crontab")]
    for marks, language, text in blocks:
        for line in commands(language, text):
            reason = next((reason for words, reason in MARK.findall(marks) if line.startswith(words)), None)
            if reason:
                print("not run: %s: %s (%s)" % (page, line.split("  ")[0], reason))
            else:
                yield line


def commands(language, text):
    if language == "python":
        return ["%s - <<'END'\n%s\nEND" % (sys.executable, text)]
    if language == "crontab":
        # The command follows five time fields and a user. Cron requires percent signs to be escaped.
        return [line.split(None, 6)[6].replace("\\%", "%") for line in text.splitlines()]
    text = text.replace("\\\n", " ")
    # A line and its here-document (`<<'END'`) are one command.
    return re.findall(r"^(?!#).*<<'END'\n(?:.*\n)*?END$|^(?!#).+$", text, re.M)


def arrange(binary):
    """Installs the binary, and sets up the private directories and addresses that the pages use."""
    os.makedirs(BIN)
    os.makedirs(SCRATCH)
    shutil.copy(binary, BIN + "/quorate")
    for built in glob.glob(binary + "-guest") + glob.glob(ROOT + "/target/guests/*.wasm"):
        shutil.copy(built, BIN)
    for directory in ("/etc", "/tmp", "/var/lib"):
        namespaces.own(directory)
    subprocess.run(["ip", "address", "add", "10.0.0.4/32", "dev", "lo"], check=True)
    with open("/etc/hosts", "a") as f:
        f.write("127.0.0.1 e1 e2 e3\n")
    os.environ["PATH"] = ":".join((BIN, os.environ["PATH"], "/usr/share/zookeeper/bin"))


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("pages", metavar="PAGE", nargs="*", help="pages to type; all unless some are named")
    args = parser.parse_args()
    arrange(args.quorate)
    record = Record()
    pages = args.pages or ["README.md", *sorted(page for page in glob.glob("docs/**/*.md", root_dir=ROOT, recursive=True) if not page.startswith(RUN_ELSEWHERE))]
    began = time.monotonic()
    for page in pages:
        with Typist(page) as typist:
            typist.type_page(record)
    print("%d s" % (time.monotonic() - began))
    return record.close()


if __name__ == "__main__":
    namespaces.enter()
    sys.exit(main())
