"""The comparison of outputs accepts other times and ids, and nothing else."""

import pytest

from .outputs import Shown
from .pages import commands


@pytest.mark.parametrize(("shown", "printed", "matches"), [
    ("a  b\n\nc\n", "a b\nc", True),
    ("a b\n", "a c\n", False),
    ("", "", True),
    ("", "a warning\n", False),
    ("a\n", "a\nb\n", False),
    ("n1 leads since 2026-03-01 10:00:00, for 1.5 s\n", "n3 leads since 2027-01-04 05:08:53, for 2 min 3 s\n", True),
    ("took 1.5 s\n", "took forever\n", False),
    ("session 0x1f, backup 5f3a09c15f3a\n", "session 0x2000a, backup 0123456789ab\n", True),
    ("3 files\n", "4 files\n", False),
    ("first\n...\nlast\n", "first\n1\n2\nlast\n", True),
    ("first\n...\nlast\n", "first\n1\n2\n", False),
    ("version ... is up\n", "version 7 of 9 is up\n", True),
    ("version ... is up\n", "version 7\nof 9 is up\n", False),
    ("a.c (d)\n", "abc d\n", False),
])
def test_an_output_matches_apart_from_times_and_ids(shown, printed, matches):
    assert Shown(shown).matches(printed) == matches


def test_a_console_block_gives_each_command_its_output():
    block = "$ cat >a <<'END'\n$ b\nEND\n$ df \\\n-h\n50 G free\n$ false # exits with 1\n"
    write, free, fail = commands(block, "console", "<!-- varies: \\d+ G -->\n")
    assert (write.line, write.difference(""), write.exit_code) == ("cat >a <<'END'\n$ b\nEND", "", 0)
    assert free.line == "df  -h" and not free.difference("7 G free\n") and "7 M free" in free.difference("7 M free\n")
    assert fail.exit_code == 1
