"""Selects and runs the tests of `.ci/run quick`.

    quick.py changed [BASE]    prints the files that differ from the merge base with BASE (by default, the main branch)
    quick.py plan FILE         prints the Cargo command and the tests for the changed files that FILE lists
    quick.py test FILE         builds and runs those tests

The build is the one of `cargo test --workspace`. Selecting packages with `-p` can change the features of dependencies, and so
rebuild everything above them. In that case Cargo builds for the whole workspace, and only the selected test programs run.
"""

import json
import os
import shlex
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path, PurePath

MAIN_BRANCHES = ("upstream/main", "origin/main", "main")
AFFECT_ALL = {"Cargo.toml", "Cargo.lock", ".cargo/config.toml"}
BINARY = "quorate"


@dataclass(frozen=True, order=True)
class Target:
    """A test program. `kind` is `lib`, `bin`, `test` or `example`."""

    package: str
    kind: str
    name: str


@dataclass(frozen=True)
class Package:
    name: str
    folder: PurePath
    targets: tuple[Target, ...]


def output(*command: str) -> str:
    return subprocess.check_output(command, text=True)


def changed_files(base: str | None = None) -> list[str]:
    if not base:
        branches = output("git", "for-each-ref", "--format=%(refname:short)").split()
        base = next((name for name in MAIN_BRANCHES if name in branches), None)
    if not base:
        sys.exit("quick: there is no main branch; name the commit to compare with: .ci/run quick BASE")
    fork = output("git", "merge-base", base, "HEAD").strip()
    # Without rename detection, a moved file counts for both of its packages.
    names = output("git", "diff", "-z", "--name-only", "--no-renames", fork, "--") + output("git", "ls-files", "-z", "--others", "--exclude-standard")
    return sorted(set(names.split("\0")) - {""})


def workspace() -> list[Package]:
    metadata = json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1"))
    return [
        Package(
            package["name"],
            PurePath(package["manifest_path"]).parent.relative_to(metadata["workspace_root"]),
            tuple(Target(package["name"], target["kind"][0], target["name"]) for target in package["targets"] if target["test"]),
        )
        for package in metadata["packages"]
    ]


def select(packages: list[Package], files: list[str]) -> list[Target]:
    """The tests of the changed packages and of their services, and `tidy`. A service's folder is one with a `service` crate."""
    services = [package.folder.parent for package in packages if package.folder.name == "service"]
    chosen = set(packages) if AFFECT_ALL & set(files) else set()
    for file in map(PurePath, files):
        owners = [package for package in packages if file.is_relative_to(package.folder)]
        chosen.update(sorted(owners, key=lambda package: len(package.folder.parts))[-1:])
        chosen.update(package for package in packages if package.folder.parent in services and file.is_relative_to(package.folder.parent))
    targets = {target for package in chosen for target in package.targets} | {Target(BINARY, "test", "tidy")}
    # The binary's unit tests check the commands and links in the documentation.
    if any(file.endswith(".md") for file in files):
        targets.add(Target(BINARY, "bin", BINARY))
    return sorted(targets)


def features(selection: list[str]) -> set[str]:
    lines = output("cargo", "tree", "--edges=normal,build,dev", "--prefix=none", "--format={p} {f}", *selection).splitlines()
    return {line.removesuffix(" (*)") for line in lines if line}


def build_command(targets: list[Target]) -> list[str]:
    selection = sorted({f"--package={target.package}" for target in targets})
    if not features(selection) <= features(["--workspace"]):
        selection = ["--workspace"]
    kinds = {"--lib" if target.kind == "lib" else f"--{target.kind}={target.name}" for target in targets}
    return ["cargo", "test", "--no-run", *selection, *sorted(kinds)]


def run_tests(packages: list[Package], targets: list[Target]) -> int:
    build = subprocess.run([*build_command(targets), "--message-format=json-render-diagnostics"], stdout=subprocess.PIPE, text=True, check=False)
    if build.returncode != 0:
        return build.returncode
    names = {Path(package.folder).resolve(): package.name for package in packages}
    programs = {}
    for message in map(json.loads, build.stdout.splitlines()):
        if message.get("executable") and message["profile"]["test"]:
            folder = Path(message["manifest_path"]).parent.resolve()
            programs[Target(names[folder], message["target"]["kind"][0], message["target"]["name"])] = (message["executable"], folder)
    failed = 0
    for target in targets:
        title = f"{target.package}: {target.kind} {target.name}"
        print(f"--- {title}", flush=True)
        # Like Cargo, run each program in its package's folder.
        program, folder = programs[target]
        if subprocess.call([program, "--quiet"], cwd=folder, env={**os.environ, "CARGO_MANIFEST_DIR": str(folder)}) != 0:
            print(f"FAIL  {title}", flush=True)
            failed += 1
    print(f"{len(targets) - failed} passed, {failed} failed (test programs)")
    return 1 if failed else 0


def main() -> int:
    match sys.argv[1:]:
        case ["changed", *base] if len(base) <= 1:
            sys.stdout.writelines(f"{file}\n" for file in changed_files(*base))
            return 0
        case ["plan" | "test" as verb, listing]:
            packages = workspace()
            targets = select(packages, Path(listing).read_text().splitlines())
            if verb == "test":
                return run_tests(packages, targets)
            print(shlex.join(build_command(targets)), *(f"{target.package}: {target.kind} {target.name}" for target in targets), sep="\n")
            return 0
    print(__doc__, file=sys.stderr)
    return 64


if __name__ == "__main__":
    sys.exit(main())
