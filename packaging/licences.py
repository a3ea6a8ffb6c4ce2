"""Prints the licences of the crates from which `quorate` and `quorate-guest` are built. Most require that binaries carry their text."""

import json
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
BINARIES = {"quorate": "Cargo.toml", "quorate-guest": "guest/Cargo.toml"}
LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)


def dependencies(binary: str, manifest: str) -> Iterator[dict[str, Any]]:
    """Includes build dependencies, because one of them holds the sources of Lua."""
    command = ["cargo", "metadata", "--quiet", "--locked", "--format-version=1", "--filter-platform=host-tuple", "--manifest-path", manifest]
    metadata = json.loads(subprocess.check_output(command, cwd=ROOT))
    packages = {package["id"]: package for package in metadata["packages"]}
    edges = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    pending = [key for key in metadata["workspace_members"] if packages[key]["name"] == binary]
    seen = set(pending)
    while pending:
        for edge in edges[pending.pop()]:
            if edge["pkg"] not in seen and any(use["kind"] != "dev" for use in edge["dep_kinds"]):
                seen.add(edge["pkg"])
                pending.append(edge["pkg"])
    return (packages[key] for key in seen if packages[key]["source"])


def texts(package: dict[str, Any]) -> list[str]:
    folder = Path(package["manifest_path"]).parent
    files = [path for path in folder.rglob("*") if LICENCE_FILE.match(path.name) and path.is_file() and path.suffix != ".rs"]
    found = [path.read_text(errors="replace").strip() for path in files]
    # Lua's notice is a comment in its header.
    for header in folder.glob("lua-5.1*/lua.h"):
        found += re.findall(r"(?ms)^\* Copyright.*?(?=^\*{9})", header.read_text())
    return found


def main() -> None:
    crates = {f"{package['name']} {package['version']}": package for binary in BINARIES.items() for package in dependencies(*binary)}
    lines = ["Quorate is built from these crates. The licence texts that they include follow the list.", ""]
    users = defaultdict(set)
    for name, package in sorted(crates.items()):
        lines.append(f"{name}: {package['license']} {package['repository'] or ''}".rstrip())
        for text in texts(package):
            users[text].add(name)
    for names, text in sorted((sorted(names), text) for text, names in users.items()):
        lines += ["", "=" * 80, *names, "-" * 80, text]
    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


if __name__ == "__main__":
    main()
