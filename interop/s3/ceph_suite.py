"""Runs Ceph's s3-tests from a checkout outside this repository, with a Python that has its requirements.

    ceph_suite.py --quorate target/release/quorate --suite ../s3-tests [PYTEST ARGUMENT...]
    ceph_suite.py --rival bench/rivals/s3/minio.sh --suite ../s3-tests

With --protection, it runs only the tests of versioning, object lock, policies and public access.
`ceph_suite.txt` lists the features that are left out, and each test that is expected to fail.
"""

import argparse
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from unittest import mock

from rivals import rival
from s3_cluster import error_code, started, wait_until

# Importing `s3_cluster` has put the harness on the path.
from fake_clock import clock_from_file  # isort: skip

TESTS = "s3tests/functional/test_s3.py"
OTHER_USERS = ["s3 alt", "s3 tenant", "iam", "iam alt root"]


def listed(kind: str) -> list[str]:
    lines = Path(__file__).with_suffix(".txt").read_text().splitlines()
    return [line.split()[1] for line in lines if line.startswith(f"{kind} ")]


def selected(source: str, only_protection: bool) -> list[str]:
    left_out, protection, acls = (re.compile("|".join(listed(kind))) for kind in ("omit", "protection", "otherwise-omit"))
    tests = [test for test in re.finditer(r"^(?:@.*\n)*def (test_\w+)", source, re.MULTILINE) if not left_out.search(test[0])]
    return [test[1] for test in tests if protection.search(test[0]) or not (only_protection or acls.search(test[0]))]


@contextmanager
def ours(binary: str) -> Iterator[dict[str, str]]:
    """The other users' key has a grant only for the buckets that it creates. A rival has one key for all users."""
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        clock = Path(folder, "clock")
        clock.write_text("+0\n")
        with mock.patch.dict(os.environ, clock_from_file(clock)):
            cluster = stack.enter_context(started(binary))
        cluster.add_key("other 12345678 other no-such-bucket")
        wait_until("the second key", lambda: error_code(cluster.client(key=("other", "12345678")).list_buckets) is None)
        yield cluster.environment | {"QUORATE_KEYS": str(Path(cluster.nodes.data, "s3.keys")), "QUORATE_CLOCK": str(clock)}


def configuration(server: dict[str, str]) -> str:
    host, port = server["AWS_ENDPOINT_URL"].removeprefix("http://").split(":")
    own = server["AWS_ACCESS_KEY_ID"], server["AWS_SECRET_ACCESS_KEY"]
    text = f"[DEFAULT]\nhost = {host}\nport = {port}\nis_secure = False\nssl_verify = False\n[fixtures]\nbucket prefix = test-{{random}}-\n"
    other = own if "S3_ENDPOINTS" in server else ("other", "12345678")
    for section, user, key in [("s3 main", "quorate", own), ("iam root", "quorate", own), *((section, "other", other) for section in OTHER_USERS)]:
        text += f"[{section}]\ndisplay_name = {user}\nuser_id = {user}\nemail = {user}@example.com\ntenant = none\n"
        text += f"access_key = {key[0]}\nsecret_key = {key[1]}\n"
    return text


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    servers = parser.add_mutually_exclusive_group(required=True)
    servers.add_argument("--quorate")
    servers.add_argument("--rival", type=Path)
    parser.add_argument("--suite", required=True, type=Path)
    parser.add_argument("--protection", action="store_true")
    args, more = parser.parse_known_args()
    tests = [f"{TESTS}::{name}" for name in selected((args.suite / TESTS).read_text(), args.protection)]
    with rival(args.rival) if args.rival else ours(args.quorate) as server, tempfile.NamedTemporaryFile() as config:
        Path(config.name).write_text(configuration(server))
        environment = {name: value for name, value in server.items() if name != "AWS_ENDPOINT_URL"} | {"S3TEST_CONF": config.name, "AWS_MAX_ATTEMPTS": "1"}
        environment["PYTHONPATH"], more = str(Path(__file__).resolve().parent), ["-p", "ceph_clean_up", "-p", "ceph_owners", "-p", "ceph_days", *more]
        command = [sys.executable, "-m", "pytest", "-q", "-rfEs", "--tb=line", "--show-capture=no", "--disable-warnings", "-p", "no:cacheprovider", *tests, *more]
        done = subprocess.run(command, cwd=args.suite, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    print(done.stdout)
    unexpected = set(re.findall(r"^(?:FAILED|ERROR) \S+::(\w+)", done.stdout, re.MULTILINE)) - set(listed("fail"))
    print(f"{len(unexpected)} unexpected failures", *sorted(unexpected))
    return int(bool(unexpected) or done.returncode > 1)


if __name__ == "__main__":
    sys.exit(main())
