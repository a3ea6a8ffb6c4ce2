"""Runs Ceph's s3-tests. `ceph_suite.txt` lists the features that are left out, and each test that is expected to fail.

The suite is not part of this repository. It is expected in `../s3-tests` or in $CEPH_S3_TESTS, with a `.venv` that has its requirements.
To run a part against another server, which has one key for all users, export AWS_ENDPOINT_URL and that key:

    python -m tests.s3.ceph_suite features|protection
"""

import os
import re
import sys
import tempfile
from pathlib import Path

from tests.harness import ROOT, run, tools

SUITE = Path(os.environ.get("CEPH_S3_TESTS", ROOT.parent / "s3-tests")).absolute()
PYTHON, TESTS = SUITE / ".venv/bin/python", "s3tests/functional/test_s3.py"
OTHER_USERS = ["s3 alt", "s3 tenant", "iam", "iam alt root"]


class Checkout(tools.Tool):
    def lack(self) -> str | None:
        return None if PYTHON.exists() and (SUITE / TESTS).exists() else "s3-tests"


def listed(kind: str) -> list[str]:
    return re.findall(rf"^{kind} (\S+)", Path(__file__).with_suffix(".txt").read_text(), re.MULTILINE)


def selected(part: str) -> list[str]:
    left_out, protection, acls = (re.compile("|".join(listed(kind))) for kind in ("omit", "protection", "otherwise-omit"))
    parts: dict[str, list[str]] = {"features": [], "protection": []}
    for test in re.finditer(r"^(?:@.*\n)*def (test_\w+)", (SUITE / TESTS).read_text(), re.MULTILINE):
        if not left_out.search(test[0]) and (protection.search(test[0]) or not acls.search(test[0])):
            parts["protection" if protection.search(test[0]) else "features"].append(test[1])
    return parts[part]


def run_suite(names: list[str], url: str, own: tuple[str, str], other: tuple[str, str], **variables: str) -> str:
    """Takes the keys of the main user and of all others, and returns pytest's report."""
    host, port = url.removeprefix("http://").split(":")
    text = f"[DEFAULT]\nhost = {host}\nport = {port}\nis_secure = False\nssl_verify = False\n[fixtures]\nbucket prefix = test-{{random}}-\n"
    for section, user, key in [("s3 main", "quorate", own), ("iam root", "quorate", own), *((section, "other", other) for section in OTHER_USERS)]:
        text += f"[{section}]\ndisplay_name = {user}\nuser_id = {user}\nemail = {user}@example.com\ntenant = none\n"
        text += f"access_key = {key[0]}\nsecret_key = {key[1]}\n"
    flags = "-B -m pytest -q -rfEs --tb=line --show-capture=no --disable-warnings -p no:cacheprovider -p ceph_clean_up -p ceph_owners -p ceph_days"
    with tempfile.TemporaryDirectory() as home:
        Path(home, "config").write_text(text)
        variables |= {"HOME": home, "S3TEST_CONF": f"{home}/config", "PYTHONPATH": str(Path(__file__).parent)}
        variables |= {"AWS_MAX_ATTEMPTS": "1", "AWS_DEFAULT_REGION": "us-east-1", "AWS_EC2_METADATA_DISABLED": "true"}
        done = run(PYTHON, *flags.split(), *(f"{TESTS}::{name}" for name in names), cwd=SUITE, env=variables, code=None, timeout=7200)
    assert done.returncode in (0, 1) and re.search(r"\d+ (passed|failed)", done.stdout), done.stdout + done.stderr
    return done.stdout


if __name__ == "__main__":
    only_key = os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"]
    print(run_suite(selected(sys.argv[1]), os.environ["AWS_ENDPOINT_URL"], only_key, only_key))
