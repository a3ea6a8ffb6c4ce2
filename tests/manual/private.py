"""Lets one test change the system's files."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from tests.harness import isolation, run


@contextlib.contextmanager
def private(*directories: str | Path) -> Iterator[None]:
    """The block has a network of its own, and its changes below these directories vanish with it."""
    with isolation.isolated():
        for directory in directories:
            isolation.overlay(directory)
        # An overlay hides the mounts below it, such as the empty list of name servers.
        if Path("/etc/resolv.conf").exists():
            run("mount", "--bind", isolation.MARKER, "/etc/resolv.conf")
        resolve({})
        yield


def resolve(addresses: dict[str, str]) -> None:
    """From now on, these are all the host names that the test knows."""
    isolation.require_isolation()
    file = Path("/run/names")
    file.write_text("127.0.0.1 localhost\n" + "".join(f"{address} {name}\n" for name, address in addresses.items()))
    if not file.samefile("/etc/hosts"):
        run("mount", "--bind", file, "/etc/hosts")
