"""Runs Ceph's s3-tests from a checkout outside this repository, with a Python that has its requirements.

    ceph_suite.py --quorate target/release/quorate --suite ../s3-tests [PYTEST ARGUMENT...]

`ceph_suite.txt` lists the features that are left out, and each test that is expected to fail.
"""

import argparse
import re
import subprocess
import sys
from pathlib import Path

from s3_cluster import S3Cluster, error_code, started, wait_until

TESTS = "s3tests/functional/test_s3.py"
OTHER_USERS = ["s3 alt", "s3 tenant", "iam", "iam root", "iam alt root"]


def listed(kind: str) -> list[str]:
    lines = Path(__file__).with_suffix(".txt").read_text().splitlines()
    return [line.split()[1] for line in lines if line.startswith(f"{kind} ")]


def selected(source: str) -> list[str]:
    left_out = re.compile("|".join(listed("omit")))
    return [test[1] for test in re.finditer(r"^(?:@.*\n)*def (test_\w+)", source, re.MULTILINE) if not left_out.search(test[0])]


def configure(cluster: S3Cluster) -> Path:
    """The other users' key has a grant for none of the suite's buckets."""
    cluster.add_key("other 12345678 other no-such-bucket")
    wait_until("the second key", lambda: error_code(cluster.client(key=("other", "12345678")).list_buckets) is None)
    host, port = cluster.nodes.members()[1]["s3"].split(":")
    text = f"[DEFAULT]\nhost = {host}\nport = {port}\nis_secure = False\nssl_verify = False\n[fixtures]\nbucket prefix = test-{{random}}-\n"
    for section, user, key in [("s3 main", "quorate", cluster.key), *((section, "other", ("other", "12345678")) for section in OTHER_USERS)]:
        text += f"[{section}]\ndisplay_name = {user}\nuser_id = {user}\nemail = {user}@example.com\ntenant = none\n"
        text += f"access_key = {key[0]}\nsecret_key = {key[1]}\n"
    (cluster.place / "s3tests.conf").write_text(text)
    return cluster.place / "s3tests.conf"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--suite", required=True, type=Path)
    args, more = parser.parse_known_args()
    tests = [f"{TESTS}::{name}" for name in selected((args.suite / TESTS).read_text())]
    with started(args.quorate) as cluster:
        environment = {name: value for name, value in cluster.environment.items() if name != "AWS_ENDPOINT_URL"} | {"S3TEST_CONF": str(configure(cluster))}
        command = [sys.executable, "-m", "pytest", "-q", "-rfEs", "--tb=line", "--show-capture=no", "--disable-warnings", "-p", "no:cacheprovider", *tests, *more]
        done = subprocess.run(command, cwd=args.suite, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    print(done.stdout)
    unexpected = set(re.findall(r"^(?:FAILED|ERROR) \S+::(\w+)", done.stdout, re.MULTILINE)) - set(listed("fail"))
    print(f"{len(unexpected)} unexpected failures", *sorted(unexpected))
    return int(bool(unexpected) or done.returncode > 1)


if __name__ == "__main__":
    sys.exit(main())
