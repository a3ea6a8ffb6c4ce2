"""What the benchmarks' clients show to a server, in the form that each client takes."""

import os
import shlex
import ssl
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

USER = "bench"


@dataclass(frozen=True)
class Credentials:
    """`folder` is from `quorate user add` or rivals/certificates.sh. Without one, clients use no TLS."""

    folder: Path | None = None
    s3_key: dict[str, str] = field(default_factory=dict)
    redis_user: str = USER

    @staticmethod
    def for_rival(folder: Path) -> "Credentials":
        subprocess.run([Path(__file__).parent / "rivals/certificates.sh", folder], check=True, capture_output=True)
        return Credentials(folder)

    def file(self, name: str) -> str:
        assert self.folder, "these clients use no TLS"
        return str(self.folder / name)

    def token(self) -> str:
        return Path(self.file("token")).read_text().strip()

    def url(self, address: str) -> str:
        return f"{'https' if self.folder else 'http'}://{address}"

    def environment(self) -> dict[str, str]:
        """For `quorate bench` and etcd's clients. The caller's own credentials stay out."""
        variables = {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "AWS_", "ETCDCTL_", "REDISCLI_"))}
        if self.folder:
            for ours, etcd, name in (("CA", "CACERT", "ca.pem"), ("CERTIFICATE", "CERT", "user.pem"), ("KEY", "KEY", "user.key")):
                variables[f"QUORATE_ADMIN_{ours}"] = variables[f"ETCDCTL_{etcd}"] = self.file(name)
            variables |= {"QUORATE_REDIS_USER": self.redis_user, "REDISCLI_AUTH": self.token()}
        return variables | self.s3_key

    def quorate_flags(self) -> list[str]:
        return ["--tls"] if self.folder else []

    def certificate_flags(self) -> list[str]:
        """For curl and etcd's tools."""
        return ["--cacert", self.file("ca.pem"), "--cert", self.file("user.pem"), "--key", self.file("user.key")] if self.folder else []

    def signature_flags(self) -> list[str]:
        """For curl as a client of S3."""
        key = f"{self.s3_key['AWS_ACCESS_KEY_ID']}:{self.s3_key['AWS_SECRET_ACCESS_KEY']}"
        trust = ["--cacert", self.file("ca.pem")] if self.folder else []
        return [*trust, "--aws-sigv4", "aws:amz:us-east-1:s3", "--user", key, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]

    def redis_flags(self) -> list[str]:
        return ["--tls", "--cacert", self.file("ca.pem"), "--user", self.redis_user, "-a", self.token()]

    def zookeeper_flags(self) -> list[str]:
        stores = [f"ssl.keyStore.location={self.file('keystore.pem')}", f"ssl.trustStore.location={self.file('ca.pem')}"]
        return [f"-Dzookeeper.{it}" for it in ("client.secure=true", "clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty", *stores)]

    def context(self) -> ssl.SSLContext | None:
        if not self.folder:
            return None
        context = ssl.create_default_context(cafile=self.file("ca.pem"))
        context.load_cert_chain(self.file("user.pem"), self.file("user.key"))
        return context


PLAIN = Credentials()


def exported(file: Path) -> dict[str, str]:
    return dict(word.split("=", 1) for word in shlex.split(file.read_text()) if "=" in word)


def s3_key(file: Path) -> dict[str, str]:
    return {name: exported(file)[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}
