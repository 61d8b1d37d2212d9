"""Starts etcd, the API server, the controller manager, the scheduler and CoreDNS."""

import json
import subprocess
from pathlib import Path

from commands import eventually, run
from settings import Settings

from cluster.api import ADDRESS, PORT, Api
from cluster.pki import Authority

# The TTL and the cache are kubeadm's. Shorter ones would hide faults that stale DNS answers cause.
COREFILE = """.:53 {{
    bind {address}
    errors
    kubernetes cluster.local in-addr.arpa ip6.arpa {{
        kubeconfig {kubeconfig} test
        pods insecure
        ttl 30
    }}
    cache 30
    loadbalance
}}
"""


class ControlPlane:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self.authority = Authority(settings.state / "pki")
        self._admin = self.authority.issue("api-client", "/O=system:masters/CN=api-client")
        self._admin_config = self.kubeconfig("admin", "/O=system:masters/CN=admin")
        self._token_key = self.authority.directory / "service-accounts.key"
        self.api = Api(self.authority.certificate, self._admin)

    def start(self) -> None:
        run("openssl", "genrsa", "-out", self._token_key, "2048")
        self.spawn("etcd", "etcd", "--data-dir=/run/etcd")
        self._start_api_server()
        eventually(lambda: list(self.api.lines("/readyz", timeout=5)), 120)
        self._start_controllers()
        corefile = self._settings.state / "Corefile"
        corefile.write_text(COREFILE.format(address=ADDRESS, kubeconfig=self._admin_config))
        self.spawn("coredns", "coredns", "-conf", corefile)

    def spawn(self, log_name: str, *command: str | Path) -> None:
        """Starts a daemon, which ends with the sandbox."""
        with (self._settings.logs / f"{log_name}.log").open("w") as log_file:
            subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log_file, stderr=log_file)

    def kubeconfig(self, name: str, subject: str) -> Path:
        pair = self.authority.issue(name, subject)
        cluster = {"server": f"https://{ADDRESS}:{PORT}", "certificate-authority": str(self.authority.certificate)}
        user = {"client-certificate": str(pair.certificate), "client-key": str(pair.key)}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": user}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        path = self.authority.directory / f"{name}.conf"
        path.touch(0o600)
        path.write_text(json.dumps(config))
        return path

    def _start_api_server(self) -> None:
        serving = self.authority.issue("api-server", "/CN=api-server", f"IP:{ADDRESS},IP:10.96.0.1")
        self.spawn(
            "kube-apiserver",
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={ADDRESS}",
            f"--bind-address={ADDRESS}",
            "--service-cluster-ip-range=10.96.0.0/16",
            "--authorization-mode=Node,RBAC",
            f"--cert-dir={self.authority.directory}",
            f"--client-ca-file={self.authority.certificate}",
            f"--tls-cert-file={serving.certificate}",
            f"--tls-private-key-file={serving.key}",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={self._token_key}",
            f"--service-account-signing-key-file={self._token_key}",
            f"--kubelet-client-certificate={self._admin.certificate}",
            f"--kubelet-client-key={self._admin.key}",
            "--kubelet-preferred-address-types=InternalIP",
        )

    def _start_controllers(self) -> None:
        options = {
            "kube-scheduler": [],
            "kube-controller-manager": [
                # As with kubeadm, each controller has its own identity, which admission policies can match.
                "--use-service-account-credentials",
                f"--service-account-private-key-file={self._token_key}",
                f"--root-ca-file={self.authority.certificate}",
                f"--flex-volume-plugin-dir={self._settings.state}/volume-plugins",
            ],
        }
        for name, own in options.items():
            kubeconfig = self.kubeconfig(name, f"/CN=system:{name}")
            self.spawn(name, name, f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--secure-port=0", *own)
