"""The container image without a container engine: the steps of `packaging/Dockerfile`, done on Debian's own files, and what comes of them run.

    image.py --quorate target/release/quorate --base FOLDER

FOLDER is a root of files like the image's base, as `debootstrap --variant=minbase trixie FOLDER` makes it. The steps have no network, so
`apt-get install --download-only` must have put their packages into its cache. Needs root, and changes nothing there (`namespaces`). Knows the instructions that the Dockerfile uses, and refuses others.
"""

import argparse
import glob
import json
import os
import pwd
import shutil
import signal
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, wait_until

DOCKERFILE = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "packaging", "Dockerfile")
CONFIG = os.path.join(os.path.dirname(DOCKERFILE), "serve.toml")
RELEASES = {"debian:13-slim": "13"}


class Image:
    """What the instructions came to."""

    def __init__(self, root, context):
        self.root, self.context = root, context
        self.user, self.volumes, self.stop_signal, self.entry, self.command = "root", [], "SIGTERM", [], []

    def build(self):
        with open(DOCKERFILE) as lines:
            for line in lines:
                word, _, rest = line.strip().partition(" ")
                if word and not word.startswith("#"):
                    getattr(self, "do_" + word.lower())(rest)
        return "%s, as %s" % (" ".join(self.entry + self.command), self.user)

    def do_from(self, base):
        with open(os.path.join(self.root, "etc/debian_version")) as version:
            assert version.read().startswith(RELEASES[base]), "the base is another release than %s" % base

    def do_run(self, command):
        done = subprocess.run(["chroot", self.root, "sh", "-c", command], capture_output=True, text=True)
        assert done.returncode == 0, done.stderr

    def do_copy(self, files):
        source, target = files.split()
        for path in glob.glob(os.path.join(self.context, source)):
            shutil.copy(path, self.root + target)

    def do_user(self, name):
        self.user = name

    def do_volume(self, path):
        self.volumes.append(path)

    def do_stopsignal(self, name):
        self.stop_signal = name

    def do_entrypoint(self, words):
        self.entry = json.loads(words)

    def do_cmd(self, words):
        self.command = json.loads(words)


def runs(image):
    os.makedirs(image.root + "/etc/quorate")
    shutil.copy(CONFIG, image.root + "/etc/quorate/serve.toml")
    os.chroot(image.root)
    os.chdir("/")
    user = pwd.getpwnam(image.user)

    def become():
        os.setgid(user.pw_gid)
        os.setgroups([])
        os.setuid(user.pw_uid)

    def run(*words):
        return subprocess.run([*image.entry, *words], preexec_fn=become, capture_output=True, text=True, timeout=60)

    assert "BEGIN CERTIFICATE" in Path("/etc/ssl/certs/ca-certificates.crt").read_text()
    made = run("format", "--dir", image.volumes[0], "--node", "1")
    assert made.returncode == 0, made.stderr
    node = subprocess.Popen([*image.entry, *image.command], preexec_fn=become, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    try:
        wait_until("the node to serve", lambda: node.poll() is not None or run("status", "--servers", "127.0.0.1:8080").returncode == 0)
        written = run("zk", "create", "--servers", "127.0.0.1:2181", "/there", "yes")
        assert written.returncode == 0, written.stderr
    finally:
        node.send_signal(getattr(signal, image.stop_signal))
        said, _ = node.communicate(timeout=30)
    assert node.returncode == 0 and "serving clients" in said, said
    return "it served, and stopped at %s" % image.stop_signal


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--base", metavar="FOLDER", required=True)
    args = parser.parse_args()
    root = os.path.abspath(args.base)
    namespaces.own(root)
    for kind, source, place in (("--types=proc", "proc", "/proc"), ("--rbind", "/dev", "/dev")):
        subprocess.run(["mount", kind, source, root + place], check=True)
    record = Record()
    image = Image(root, os.path.dirname(os.path.abspath(args.quorate)))
    record.case("image: its steps can be done", image.build)
    record.case("image: what comes of them runs", runs, image)
    return record.close()


if __name__ == "__main__":
    if os.geteuid() != 0:
        sys.exit("image.py: it makes a user, if only for itself: run it as root")
    namespaces.enter()
    sys.exit(main())
