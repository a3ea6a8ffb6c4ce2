"""Runs a node as a Unix user of its own."""

from pathlib import Path

from tests.harness import QUORATE, Node, run
from tests.harness.isolation import require_isolation

SERVICE = 47010


def public_binary() -> Path:
    """Other users may not be able to enter the build directory."""
    require_isolation()
    path = Path("/run/public/quorate")
    if not path.exists():
        path.parent.mkdir()
        path.touch()
        run("mount", "--bind", QUORATE, path)
    return path


def give_to_service(*paths: Path) -> None:
    run("chown", "-R", f"{SERVICE}:{SERVICE}", *paths)


def run_as_service(node: Node) -> None:
    give_to_service(node.dir)
    node.binary, node.wrapper = public_binary(), ["env", "-C", "/", "setpriv", f"--reuid={SERVICE}", f"--regid={SERVICE}", "--clear-groups"]
