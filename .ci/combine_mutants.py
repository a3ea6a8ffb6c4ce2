"""combine_mutants.py SOURCES PATCH...: plants many bugs in one scratch copy, so that a single build serves them all.

A function that a patch changes gets both bodies, and the environment variable MUTANT chooses one at run time.
Prints the patches that are planted. Those that change more than the bodies of ordinary functions are left out.
"""

import re
import subprocess
import sys
from collections import defaultdict
from itertools import pairwise
from pathlib import Path

# This relies on rustfmt's layout. A function's closing brace has the indentation of its first line.
FUNCTION = re.compile(r"^( *)(?:pub\S* )?(?:async )?fn (?:.*[^;{}\n]\n)*?.*\{\n(?P<body>(?:.*\n)*?)\1\}$", re.MULTILINE)
SWITCH = 'if {{ static ON: std::sync::OnceLock<bool> = std::sync::OnceLock::new(); *ON.get_or_init(|| std::env::var("MUTANT").as_deref() == Ok("{}")) }}'
Place = tuple[Path, int]


def split(source: str) -> list[str]:
    """The bodies of functions have odd indexes, and the text between them has even ones."""
    # Two bodies would give an opaque result two types.
    found = [it for it in FUNCTION.finditer(source) if not re.search(r"->.*impl ", source[it.start() : it.start("body")])]
    cuts = [0, *(at for it in found for at in it.span("body")), len(source)]
    return [source[start:end] for start, end in pairwise(cuts)]


def changed_bodies(sources: Path, patch: Path) -> dict[Place, str]:
    """Returns nothing if the patch changes anything else, or does not apply."""
    bodies: dict[Place, str] = {}
    for diff in re.split(r"^(?=--- a/)", patch.read_text(), flags=re.MULTILINE)[1:]:
        file = sources / diff.split()[1].removeprefix("a/")
        done = subprocess.run(["patch", "--silent", "--fuzz=3", "-r-", "-o-", str(file)], input=diff, capture_output=True, text=True, check=False)
        old, new = split(file.read_text()), split(done.stdout)
        if done.returncode or old[::2] != new[::2]:
            return {}
        bodies |= {(file, i): body for i, body in enumerate(new) if body != old[i]}
    return bodies


def main() -> None:
    sources, *patches = map(Path, sys.argv[1:])
    branches: dict[Path, dict[int, str]] = defaultdict(lambda: defaultdict(str))
    for patch in patches:
        bodies = changed_bodies(sources, patch)
        for (file, i), body in bodies.items():
            branches[file][i] += f"{SWITCH.format(patch.stem)} {{\n{body}}} else "
        if bodies:
            print(patch)
    for file, bugs in branches.items():
        file.write_text("".join(f"{bugs[i]}{{\n{text}}}\n" if i in bugs else text for i, text in enumerate(split(file.read_text()))))


if __name__ == "__main__":
    main()
