"""The soak accepts the refusal of a mistake, and no other failure of a command."""

import pytest

from tests.harness.processes import Done

from .operating import is_orderly


@pytest.mark.parametrize(("code", "said", "expected"), [
    (1, "nothing was changed", True),
    (74, "cannot write shop: the folder is not empty", True),
    (74, "the piece fails its checksum", False),
    (64, "unexpected argument", False),
    (1, "this is a bug, please report it", False),
])
def test_the_end_of_a_command(code, said, expected):
    assert is_orderly(Done("quorate", code, "", said)) == expected
