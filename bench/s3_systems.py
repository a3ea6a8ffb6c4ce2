"""Starts the S3 servers, and defines the loads that all their comparisons share."""

import argparse
import contextlib
import os
import re
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.harness import TARGET, Cluster, wait_until

from . import production, systems
from .credentials import PLAIN, Credentials, exported, s3_key
from .generators import MB, Load, Target, run

PROGRAMS = TARGET / "s3-rivals"
BUCKET = "quorate-bench"
LARGE_MB = 64
SMALL = "s3 --clients 16 --keys 300"


@dataclass
class Store(Target):
    version: str

    def url(self, rest: str) -> str:
        return f"{self.credentials.url(self.addresses[0])}/{BUCKET}{rest}"

    def small(self, generator: str) -> dict[str, Load]:
        """Also creates the bucket and its objects."""

        def is_filled() -> bool:
            # SeaweedFS fails requests until it has created its volumes.
            try:
                return not self.quorate_bench(generator, f"{SMALL} --reads 100 --fill --rate 16")(1)["errors"]
            except RuntimeError as error:
                print(error, file=sys.stderr)
                return False

        wait_until(f"the first objects of {self.version}", is_filled)
        return {"put": self.quorate_bench(generator, SMALL), "get": self.quorate_bench(generator, f"{SMALL} --reads 100")}

    @contextlib.contextmanager
    def loads(self, generator: str) -> Iterator[dict[str, Load]]:
        """`put-large` must run before `get-large`."""
        with tempfile.NamedTemporaryFile(buffering=0) as file:
            file.write(os.urandom(LARGE_MB * MB))
            flags = self.credentials.signature_flags()
            large = {f"{verb}-large": self.transfers(flags, lambda: self.url("/large"), file.name, verb == "put") for verb in ("put", "get")}
            yield self.small(generator) | large


def of(cluster: Cluster) -> Store:
    """The leader comes last, so a single client has the common case: a node that does not lead."""
    addresses = [production.address(it, "s3") for it in reversed(production.leader_first(cluster, "s3"))]
    return Store(addresses, production.pids(cluster), production.credentials(cluster), production.version(cluster))


def script(options: argparse.Namespace, name: str) -> list[str]:
    return ["env", f"RIVALS_HOME={os.environ.get('RIVALS_HOME', PROGRAMS)}", f"{options.rivals}/s3/{name.lower()}.sh"]


def install(options: argparse.Namespace, name: str) -> str:
    """Returns the name with the version."""
    program = run(*script(options, name), "install", PROGRAMS).strip()
    from_conda = re.search(r"-([\d.]{1,10})[\d.]*/bin/\w+$", program)
    return f"{name} {from_conda[1] if from_conda else run(program, 'version').split()[2]}"


@contextlib.contextmanager
def rival(options: argparse.Namespace, name: str) -> Iterator[Store]:
    """Garage has no TLS for its clients."""
    with tempfile.TemporaryDirectory() as place:
        folder = (Credentials.for_rival(Path(place, "tls")) if name != "Garage" else PLAIN).folder
        run("env", f"TLS_DIR={folder or ''}", *script(options, name), "start", place, systems.free([range(50)], 18_000))
        try:
            variables = exported(Path(place, "env"))
            addresses = [url.partition("://")[2] for url in variables["S3_ENDPOINTS"].split()]
            pids = [int(line.split()[0]) for line in Path(place, "pids").read_text().splitlines()]
            yield Store(addresses, pids, Credentials(folder, s3_key(Path(place, "env"))), install(options, name))
        finally:
            run(*script(options, name), "stop", place)
