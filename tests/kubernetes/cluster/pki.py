"""Certificate authorities for Kubernetes, for the clients and for the server's nodes."""

from dataclasses import dataclass
from pathlib import Path

from commands import run

NEW_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")


@dataclass(frozen=True)
class KeyPair:
    certificate: Path
    key: Path


class Authority:
    """A self-signed authority that keeps its files in one directory."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir(parents=True)
        self.directory = directory
        self.certificate = directory / "ca.crt"
        self._key = directory / "ca.key"
        run(
            *("openssl", "req", "-x509", *NEW_KEY, "-days", "365", "-subj", f"/CN={directory.name}"),
            *("-addext", "keyUsage=critical,keyCertSign", "-keyout", self._key, "-out", self.certificate),
        )

    def issue(self, name: str, subject: str, alternative_names: str = "") -> KeyPair:
        """Issues a certificate for servers and clients. It replaces an earlier one with this `name`."""
        pair = KeyPair(self.directory / f"{name}.crt", self.directory / f"{name}.key")
        extensions = ["basicConstraints=critical,CA:FALSE", "extendedKeyUsage=serverAuth,clientAuth"]
        if alternative_names:
            extensions.append(f"subjectAltName={alternative_names}")
        run(
            *("openssl", "req", "-x509", *NEW_KEY, "-days", "90", "-subj", subject),
            *("-CA", self.certificate, "-CAkey", self._key, "-keyout", pair.key, "-out", pair.certificate),
            *(argument for extension in extensions for argument in ("-addext", extension)),
        )
        return pair
