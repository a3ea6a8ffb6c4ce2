"""Looks up the drill's commands in the manual."""

import re
import shlex
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
# The next word after these verbs is part of the verb.
GROUPS = {"authority", "clock", "config", "fs", "kv", "member", "mr", "node", "user", "zk"}


def pages() -> list[str]:
    return [page.read_text() for page in DOCS.rglob("*.md")]


def not_shown(line: str, manual: list[str]) -> list[str]:
    """Returns what the manual lacks of a shell command. A flag counts only on a page that shows its verb."""
    words = shlex.split(line.removeprefix("sudo "))
    if words[0] != "quorate":
        return []
    has_subcommand = words[1] in GROUPS and len(words) > 2 and not words[2].startswith("-")
    verb = " ".join(words[:3 if has_subcommand else 2])
    showing = [page for page in manual if mentions(page, verb)]
    if not showing:
        return [verb]
    flags = [word.split("=")[0] for word in words if word.startswith("--")]
    return [f"{verb} {flag}" for flag in flags if not any(mentions(page, flag) for page in showing)]


def mentions(page: str, words: str) -> bool:
    return re.search(rf"(?<![\w-]){re.escape(words)}(?![\w-])", page) is not None
