"""What the tests and the pictures of examples/search share."""

import mimetypes
from pathlib import Path
from typing import Any

from tests.harness import ROOT, LocalCluster, User, run

from .sites import serve

SCRIPT, PORT = ROOT / "examples/search/run", 4020
SERVICE_STATES = "[...document.querySelectorAll('#services .pill')].map((pill) => pill.textContent)"


def operator(cluster: LocalCluster) -> User:
    """A user whose variables point the script to this cluster."""
    return cluster.admin.but(variables={"QUORATE_CLUSTER": cluster.addresses("admin"), "REDIS": cluster.addresses("redis"), "PORT": str(PORT)})


def rust_documentation() -> str:
    """Serves the documentation of Rust's standard library, and returns its URL."""
    folder = Path(run("rustc", "--print", "sysroot").stdout.strip(), "share/doc/rust/html")

    def page(request: Any) -> object:
        file = folder / request.path.lstrip("/").partition("?")[0]
        return (200, {"Content-Type": mimetypes.guess_type(file)[0]}, file.read_bytes()) if file.is_file() else (404, {}, "")

    return f"{serve({'*': page}, port=8000).url}/std/index.html"
