"""A node of `quorate init` serves a public bucket to browsers, under a wildcard name.

    website.py --quorate target/release/quorate
"""

import argparse
import http.client
import os
import shlex
import socket
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import boto3
from botocore.config import Config
from s3_cluster import TLS, Record, wait_until

# isort: split
import namespaces

S3_PORT, WEBHDFS_PORT = 9000, 9870


class Node:
    def __init__(self, binary: str, place: Path) -> None:
        self.binary, self.admin = binary, place / "admin"

    def quorate(self, *words: str) -> bool:
        return subprocess.run([self.binary, "--cluster", self.admin, *words], capture_output=True, timeout=60, check=False).returncode == 0

    def s3(self) -> Any:
        lines = (self.admin / "s3.env").read_text().splitlines()
        values = dict(shlex.split(line)[1].split("=", 1) for line in lines if line.startswith(("export AWS_ACCESS", "export AWS_SECRET")))
        session = boto3.Session(values["AWS_ACCESS_KEY_ID"], values["AWS_SECRET_ACCESS_KEY"], region_name="us-east-1")
        return session.client("s3", endpoint_url=f"https://127.0.0.1:{S3_PORT}", verify=str(self.admin / "ca.pem"), config=Config(proxies={}))

    def browse(self, path: str, port: int = S3_PORT) -> int:
        """Returns the status. A server that asks for a certificate gets one of another CA."""
        context = ssl.create_default_context(cafile=self.admin / "ca.pem")
        context.load_cert_chain(TLS / "server.pem", TLS / "server.key")
        with closing(http.client.HTTPConnection("site.s3.example", port)) as connection:
            connection.sock = context.wrap_socket(socket.create_connection(("127.0.0.1", port), 30), server_hostname=connection.host)
            connection.request("GET", path)
            return connection.getresponse().status


@contextmanager
def running(binary: str) -> Iterator[Node]:
    with tempfile.TemporaryDirectory() as place:
        node, config = Node(binary, Path(place, "n1")), Path(place, "n1/quorate.toml")
        names = ["--advertise", "127.0.0.1", "--also-named", "s3.example,*.s3.example"]
        subprocess.run([binary, "init", "--voters", "1", "--dir", config.parent, "--no-start", *names], capture_output=True, check=True)
        config.write_text(config.read_text().replace("[files.s3]\n", "[files.s3]\ndomains = ['s3.example']\nbucket_acl_opens_objects = true\n"))
        with subprocess.Popen([binary, "serve", "--config", config], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
            try:
                wait_until("the node", lambda: node.quorate("user", "list"), 90, 0.2)
                yield node
            finally:
                process.kill()


def browsers_need_no_certificate(node: Node) -> None:
    node.s3().create_bucket(Bucket="site", ACL="public-read")
    node.s3().put_object(Bucket="site", Key="page", Body=b"x")
    assert node.browse("/page") == 200
    try:
        status = node.browse("/webhdfs/v1/", WEBHDFS_PORT)
    except OSError:
        return
    raise AssertionError(f"WebHDFS still checks certificates, but answered {status}")


def a_private_object_stays_private_as_a_file(node: Node) -> None:
    node.s3().put_object(Bucket="site", Key="secret", Body=b"x", ACL="private")
    for words in ["cp /site/page /site/twin", "cp /site/secret /site/copy", "mv /site/secret /site/moved"]:
        assert node.quorate("fs", *words.split()), words
    assert [node.browse(path) for path in ["/twin", "/copy", "/moved"]] == [200, 403, 403]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True, type=os.path.abspath)
    args, record = parser.parse_args(), Record()
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    namespaces.enter()
    with running(args.quorate) as node:
        for case in [browsers_need_no_certificate, a_private_object_stays_private_as_a_file]:
            record.case(case.__name__.replace("_", " "), case, node)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
