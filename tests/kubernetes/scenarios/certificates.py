"""Replaces the certificates in the Secrets of a running release."""

import secrets
import ssl

from clients.endpoint import PORT
from cluster.pki import Authority, KeyPair
from commands import eventually, require
from context import Context
from release import NAME, Release
from steps import Expect

CLUSTER_PORT = 7280
RELOAD_TIMEOUT = 60


def rotate(context: Context) -> None:
    """Renews the client certificate, and replaces the authority of the nodes."""
    release = context.three_pods()
    with context.step("renew the client certificate", Expect(available=3)):
        _wait_until_served(release, PORT, release.renew_client_certificate())

    old, new = release.node_authority, Authority(release.directory / f"nodes-{secrets.token_hex(4)}")
    with context.step("replace the nodes' authority", Expect(available=3)):
        # Each phase also renews the certificate, which shows from outside that a pod has read the Secret.
        for issuer, trusted in ((old, [old, new]), (new, [old, new]), (new, [new])):
            _wait_until_served(release, CLUSTER_PORT, release.renew_node_certificate(issuer, trusted))
    release.node_authority = new

    # Open connections outlive a rotation. Only new ones show that the pods trust each other.
    with context.step("restart one pod", Expect()):
        release.kubectl("delete", "pod", f"{NAME}-1", timeout=90)
        release.wait_for_pods(3)


def _wait_until_served(release: Release, port: int, pair: KeyPair) -> None:
    expected = ssl.PEM_cert_to_DER_cert(pair.certificate.read_text())

    def check() -> None:
        for name, pod in release.pods().items():
            served = ssl.get_server_certificate((pod["status"]["podIP"], port), timeout=5)
            require(ssl.PEM_cert_to_DER_cert(served) == expected, f"{name} serves an old certificate on port {port}")

    eventually(check, RELOAD_TIMEOUT)
