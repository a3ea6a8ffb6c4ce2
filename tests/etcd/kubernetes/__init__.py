"""Kubernetes with Quorate in etcd's place."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from tests.harness import run, tools

# Has apiserver.sh, features.sh and kill.py.
SCRIPTS = tools.Outside("rivals/kubernetes")
API_PORT = 6443


@contextlib.contextmanager
def api_server(programs: Path, folder: Path, store_urls: list[str], **variables: str) -> Iterator[None]:
    """It keeps its kubeconfig, logs and process ids in the folder."""
    try:
        run(SCRIPTS.path / "apiserver.sh", "start", folder, ",".join(store_urls), API_PORT, env=os.environ | {"BIN": str(programs)} | variables)
        yield
    finally:
        run(SCRIPTS.path / "apiserver.sh", "stop", folder)
