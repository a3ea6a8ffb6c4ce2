"""The checks build and test no less than has changed, and little more."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import build_cache
import quick

from tests.harness import ROOT


def test_packaging_keeps_the_build():
    """Cargo rebuilds all that depends on C code when SOURCE_DATE_EPOCH changes."""
    script = "unset SOURCE_DATE_EPOCH; . packaging/files.sh; cargo() { env; exit 1; }; find_binaries"
    done = subprocess.run(["bash", "-ec", script], cwd=ROOT, capture_output=True, text=True, timeout=60, check=False)
    variables = re.findall(r"(?m)^(\w+)=", done.stderr)
    assert "PATH" in variables and "SOURCE_DATE_EPOCH" not in variables, variables


def test_cache_follows_content():
    """Checkouts share a build directory. Each file must look changed exactly if a build could have seen other content."""
    with tempfile.TemporaryDirectory() as place:

        def build(name, files, command="true"):
            root = Path(place, name)
            subprocess.run(["git", "init", "-q", root], check=True)
            for file, text in files.items():
                (root / file).write_text(text)
            assert build_cache.run(root, Path(place, "cache"), ["sh", "-c", f"cd {root}; {command}"]) == 0
            return {file: (root / file).stat().st_mtime_ns for file in files}

        files = {"same.rs": "a", "changed.rs": "a", "path.rs": 'env!("CARGO_MANIFEST_DIR")', "edited.rs": "a"}
        first = build("first", files, "echo b >edited.rs")
        second = build("second", {**files, "changed.rs": "b"})
        third = build("third", files)
        assert [file for file in files if second[file] > first[file]] == ["changed.rs", "path.rs", "edited.rs"]
        assert [file for file in files if third[file] > second[file]] == ["changed.rs", "path.rs"]


def test_quick_finds_changes(checkout):
    def changed(*base):
        return subprocess.check_output([sys.executable, ROOT / ".ci/quick.py", "changed", *base], cwd=checkout.root, env=checkout.environment, text=True).split()

    assert changed() == []
    checkout.shell("git checkout -qb topic; git mv file moved; git commit -qm move; git checkout -q main; touch later; git add later; git commit -qm later")
    checkout.shell("git checkout -q topic; touch new; echo /other >>.gitignore; mkdir target; touch target/ignored")
    assert changed() == [".gitignore", "file", "moved", "new"]
    assert changed("HEAD") == [".gitignore", "new"]
    checkout.shell("git update-ref refs/remotes/origin/main HEAD")
    assert changed() == [".gitignore", "new"]


def test_quick_selects_tests(monkeypatch):
    monkeypatch.chdir(ROOT)
    packages, tidy = quick.workspace(), quick.Target("quorate", "test", "tidy")

    def selected(*files):
        targets = quick.select(packages, list(files))
        assert tidy in targets
        return {target.package.removeprefix("quorate-") for target in targets if target != tidy}

    assert selected() == selected("tests/conftest.py") == set()
    assert selected("crates/redis/core/src/lib.rs") == {"keyspace", "redis", "redis-service"}
    assert selected("crates/replication/raft/src/lib.rs", "crates/platform/http1/src/lib.rs") == {"raft", "http1"}
    assert quick.select(packages, ["README.md"]) == [quick.Target("quorate", "bin", "quorate"), tidy]
    assert len(selected("Cargo.lock")) == sum(1 for package in packages if package.targets)


def test_quick_reports_tests(checkout):
    """Cargo is a stand-in here. It claims to have built `tidy`, and another test that fails if it runs."""

    def artifact(name, program):
        target = {"kind": ["test"], "name": name}
        return json.dumps({"manifest_path": str(ROOT / "crates/quorate/Cargo.toml"), "target": target, "profile": {"test": True}, "executable": program})

    def attempt(tidy, narrow_features, build_status=0):
        cargo, listing = checkout.root / "cargo", checkout.root / "changed"
        listing.touch()
        cargo.write_text(f"""#!/bin/sh
            case "$*" in
            tree*--workspace) echo 'dependency a,b' ;;
            tree*) echo 'dependency {narrow_features}' ;;
            test*) echo "$*" >&2; echo '{artifact("tidy", tidy)}'; echo '{artifact("suite", "false")}'; exit {build_status} ;;
            *) exec '{shutil.which("cargo")}' "$@" ;;
            esac""")
        cargo.chmod(0o755)
        environment = {**os.environ, "PATH": f"{checkout.root}:{os.environ['PATH']}"}
        done = subprocess.run([sys.executable, ".ci/quick.py", "test", listing], cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
        return done.returncode == 0, "--workspace" in done.stderr

    assert attempt("true", "a,b") == (True, False)
    assert attempt("true", "a") == (True, True)
    assert attempt("false", "a,b") == attempt("true", "a,b", build_status=101) == (False, False)
