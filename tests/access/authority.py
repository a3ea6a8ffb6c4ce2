"""Certificates that are made by hand, with `openssl` or `quorate certs`."""

import ssl
from pathlib import Path

from tests.harness import QUORATE, Node, run, tools

OPENSSL = tools.Program("openssl", "openssl")
SIGNS = "keyUsage=critical,keyCertSign"
# A certificate and its key.
Pair = tuple[Path, Path]


def pair_at(stem: Path) -> Pair:
    return stem.with_suffix(".pem"), stem.with_suffix(".key")


def issue(stem: Path, *extensions: str, by: Pair | None = None, key: str = "ec -pkeyopt ec_paramgen_curve:P-256", days: int = 900) -> Pair:
    """Writes STEM.pem, which ends with the issuer's chain, and STEM.key. It is a CA's unless an extension says otherwise."""
    pem, key_file = pair_at(stem)
    options = [*(("-CA", by[0], "-CAkey", by[1]) if by else ()), *(word for it in extensions for word in ("-addext", it))]
    run("openssl", "req", "-x509", "-newkey", *key.split(), "-nodes", "-days", days, "-subj", f"/C=NL/CN={stem.name}", "-keyout", key_file, "-out", pem, *options)
    if by:
        pem.write_text(pem.read_text() + by[0].read_text())
    return pem, key_file


def company_ca(stem: Path, *extensions: str) -> str:
    """Makes an intermediate CA below a new root.pem. Returns the flags for `init` and `authority rotate`."""
    pem, key = issue(stem, *extensions, by=issue(stem.with_name("root"), SIGNS))
    return f"--ca {pem} --ca-key {key}"


def certify(folder: Path, nodes: int = 3, clients: str = "app,root") -> None:
    """Makes those that are missing of ca, members-ca, and the pairs nI, nI-member and CLIENT, for nodes on loopback."""
    run(QUORATE, "certs", "--dir", folder, "--hosts", ",".join(["127.0.0.1"] * nodes), "--clients", clients)


def use_certificates(node: Node, folder: Path, *tables: str) -> None:
    """Points tables such as `member_tls` and `admin_tls` at the files from `certify`."""
    for table in tables:
        name, ca = (f"n{node.id}-member", "members-ca.pem") if table == "member_tls" else (f"n{node.id}", "ca.pem")
        pem, key = pair_at(folder / name)
        node.configure({f"{table}.certificate": pem, f"{table}.key": key, f"{table}.ca": folder / ca})


def first_certificate(chain: str) -> str:
    return chain.partition(ssl.PEM_FOOTER)[0] + ssl.PEM_FOOTER + "\n"
