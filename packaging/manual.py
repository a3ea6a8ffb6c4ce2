"""Installs the manual, and finds dead links in it.

    manual.py install FOLDER    copies the README, the pages beside it and docs/
    manual.py check [FOLDER]    checks the files and anchors that links name: in FOLDER, or else in the repository and in an installed copy

Links to other sites are not checked.
"""

import re
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from urllib.parse import unquote, urlsplit

ROOT = Path(__file__).resolve().parents[1]
TOP_PAGES = ("README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md")
CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
CODE_SPAN = re.compile(r"`[^`\n]*`")
LINK = re.compile(r"\[(?P<text>(?:[^\[\]]|\[[^\[\]]*\])*)\]\((?P<target>[^)\s]+)\)")
TARGET = re.compile(r'(?:\]\(|\b(?:src|href)=")([^)"\s]+)')


def prose(page: Path) -> str:
    return CODE_BLOCK.sub("", page.read_text())


def anchors(page: Path) -> Iterator[str]:
    """The ids that GitHub and mdBook give to the headings."""
    seen: Counter[str] = Counter()
    for heading in re.findall(r"^#+ (.*)$", prose(page), re.MULTILINE):
        name = re.sub(r"[^\w -]", "", LINK.sub(r"\g<text>", heading)).lower().replace(" ", "-")
        yield f"{name}-{seen[name]}" if seen[name] else name
        seen[name] += 1


def resolves(root: Path, page: Path, target: str) -> bool:
    url = urlsplit(target)
    if url.scheme:
        return True
    file = (page.parent / unquote(url.path) if url.path else page).resolve()
    if not file.exists() or not file.is_relative_to(root.resolve()):
        return False
    return not url.fragment or file.suffix != ".md" or url.fragment in anchors(file)


def dead_links(root: Path, pages: Iterable[Path]) -> list[str]:
    links = ((page, target) for page in pages for target in TARGET.findall(CODE_SPAN.sub("", prose(page))))
    return [f"{page.relative_to(root)}: nothing is at {target}" for page, target in links if not resolves(root, page, target)]


def install(folder: Path) -> None:
    """The sources are not installed, so the top pages' links to them become plain text."""
    for file in [*(ROOT / name for name in (*TOP_PAGES, "LICENSE")), *(ROOT / "docs").rglob("*")]:
        if file.is_file() and file.name != "book.toml":
            copy = folder / file.relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(file, copy)

    def unlink_source(link: re.Match[str]) -> str:
        path = link["target"].partition("#")[0]
        return link["text"] if (ROOT / path).exists() and not (folder / path).exists() else link[0]
    for name in TOP_PAGES:
        (folder / name).write_text(LINK.sub(unlink_source, (ROOT / name).read_text()))


def check_installed(folder: Path) -> list[str]:
    """The README links to the summary, and that to every page, so a missing page is a dead link."""
    if not (folder / "README.md").exists():
        return [f"{folder} has no README.md"]
    return dead_links(folder, sorted(folder.rglob("*.md")))


def check_repository() -> list[str]:
    names = subprocess.check_output(["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.md"], cwd=ROOT, text=True)
    if dead := dead_links(ROOT, (ROOT / name for name in names.splitlines() if (ROOT / name).exists())):
        return dead
    with tempfile.TemporaryDirectory() as folder:
        install(Path(folder))
        return [f"once installed, {problem}" for problem in check_installed(Path(folder))]


def main() -> int:
    match sys.argv[1:]:
        case ["install", folder]:
            install(Path(folder))
            return 0
        case ["check", folder]:
            problems = check_installed(Path(folder))
        case ["check"]:
            problems = check_repository()
        case _:
            print(__doc__, file=sys.stderr)
            return 64
    print("\n".join(problems) or "no link is dead")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
