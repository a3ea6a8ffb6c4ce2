"""Runs the programs in examples/clients with the commands from docs/using/clients.md.

    client_examples.py --quorate target/release/quorate python node

Each program must print the value that it wrote, and must be rejected if its password is wrong. Libraries are
installed into a copy under target/ first, because the cluster runs in a namespace without outside network access.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import documented
import namespaces
from cluster import Record

ROOT = Path(__file__).resolve().parents[2]
PAGE = "docs/using/clients.md"
COPY = ROOT / "target/client-examples"
ROW = re.compile(r"^\| `(?P<language>\w+)` \| `(?P<install>.+)` \| `(?P<zookeeper>.+)` \| `(?P<etcd>.+)` \|$", re.MULTILINE)
REJECTION = re.compile(r"AuthFailed|AUTH_FAILED|authentication failed")


def check_example(typist: documented.Typist, language: str, command: str) -> None:
    accepted = typist.run(f"cd '{COPY / language}' && {command}")
    assert (accepted.returncode, accepted.stdout) == (0, f"hello from {language.title()}\n"), accepted
    rejected = typist.run(f"cd '{COPY / language}' && APP_PASSWORD=wrong {command}")
    assert rejected.returncode != 0 and REJECTION.search(rejected.stderr), rejected


def main() -> int:
    rows = {row["language"]: row for row in ROW.finditer((ROOT / PAGE).read_text())}
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("languages", nargs="+", choices=list(rows))
    args = parser.parse_args()

    if namespaces.INSIDE not in os.environ:
        for language in args.languages:
            shutil.copytree(ROOT / "examples/clients" / language, COPY / language, dirs_exist_ok=True)
            subprocess.run(rows[language]["install"], shell=True, cwd=COPY / language, stdout=sys.stderr, check=True)
    namespaces.enter()
    documented.arrange(args.quorate)
    record = Record()
    with documented.Typist(PAGE) as typist:
        typist.type_page(record)
        for language in args.languages:
            for protocol in ("zookeeper", "etcd"):
                record.case(f"{language}: {protocol}", check_example, typist, language, rows[language][protocol])
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
