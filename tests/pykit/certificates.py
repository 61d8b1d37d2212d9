"""A test CA, and the certificates that it issues for TLS and S/MIME."""

import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

EC_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")
RSA_KEY = ("-newkey", "rsa:2048")


def openssl(*arguments: str | Path, data: bytes = b"") -> bytes:
    done = subprocess.run(["openssl", *arguments], input=data, capture_output=True)
    if done.returncode != 0:
        raise AssertionError(f"openssl {arguments} failed: {done.stderr.decode()}\ninput: {data!r}")
    return done.stdout


@dataclass(frozen=True)
class Identity:
    certificate: Path
    key: Path


class Authority:
    def __init__(self, parent: Path):
        self.directory = Path(tempfile.mkdtemp(prefix="ca-", dir=parent))
        self.identity = self.create("ca", *EC_KEY)
        self.certificate = self.identity.certificate

    def create(self, name: str, *options: str | Path) -> Identity:
        identity = Identity(self.directory / f"{name}.pem", self.directory / f"{name}.key")
        files = ("-keyout", identity.key, "-out", identity.certificate)
        openssl("req", "-x509", "-nodes", "-days", "2", "-subj", f"/CN={name}", *files, *options)
        return identity

    def issue(self, name: str) -> Identity:
        """A certificate for a domain, or for a user if `name` has an `@`. Users get RSA keys (RFC 3923 §6.10)."""
        key, kind = (RSA_KEY, "email") if "@" in name else (EC_KEY, "DNS")
        extensions = ("-addext", f"subjectAltName={kind}:{name}", "-addext", "basicConstraints=CA:false")
        return self.create(name, *key, *extensions, "-CA", self.certificate, "-CAkey", self.identity.key)
