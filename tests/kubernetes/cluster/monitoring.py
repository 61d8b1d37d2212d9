"""A real Prometheus with a release's rules, and a stand-in for the metrics adapter that an autoscaler asks."""

import json
import ssl
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import ProxyHandler, build_opener

from commands import Failure, eventually, run

from cluster.api import Object, apply
from cluster.pki import Authority

OPS_PORT = 9091
PROMETHEUS = "127.0.0.1:19090"
GROUP, VERSION = "custom.metrics.k8s.io", "v1beta2"
METRIC = "rookery_connections"

Addresses = Callable[[], dict[str, str]]
"""Returns the IP address of each pod."""


def _get(url: str) -> str:
    with build_opener(ProxyHandler({})).open(url, timeout=5) as response:
        return str(response.read().decode())


def connections(addresses: dict[str, str]) -> dict[str, int]:
    """The connections of each pod that answers."""
    counts = {}
    for pod, address in addresses.items():
        with suppress(OSError):
            lines = _get(f"http://{address}:{OPS_PORT}/metrics").splitlines()
            counts[pod] = sum(int(float(it.split()[-1])) for it in lines if it.startswith(f"{METRIC}{{"))
    return counts


@contextmanager
def metrics_adapter(namespace: str, addresses: Addresses, authority: Authority) -> Iterator[None]:
    """Serves the pods' connections through the API server."""

    def value(pod: str, count: int) -> Object:
        return {
            "describedObject": {"apiVersion": "/v1", "kind": "Pod", "namespace": namespace, "name": pod},
            "metric": {"name": METRIC},
            "timestamp": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
            "value": str(count),
        }

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            path = self.path.partition("?")[0]
            body: Object
            if path.endswith(METRIC):
                items = [value(*it) for it in connections(addresses()).items()]
                body = {"kind": "MetricValueList", "apiVersion": f"{GROUP}/{VERSION}", "items": items}
            elif path.endswith(VERSION):
                resource = {"name": f"pods/{METRIC}", "namespaced": True, "kind": "MetricValueList", "verbs": ["get"]}
                body = {"kind": "APIResourceList", "groupVersion": f"{GROUP}/{VERSION}", "resources": [resource]}
            else:
                return self.send_error(404)
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

        def log_message(self, *_: object) -> None:
            pass

    pair, tls = authority.issue("adapter", "/CN=adapter", "DNS:localhost"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(pair.certificate, pair.key)
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    name = {"namespace": namespace, "name": "adapter"}
    target = {"type": "ExternalName", "externalName": "127.0.0.1"}
    spec = {"group": GROUP, "version": VERSION, "groupPriorityMinimum": 100, "versionPriority": 100}
    spec |= {"insecureSkipTLSVerify": True, "service": name | {"port": server.server_port}}
    api = {"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": f"{VERSION}.{GROUP}"}}
    apply({"apiVersion": "v1", "kind": "Service", "metadata": name, "spec": target}, api | {"spec": spec})
    try:
        run("kubectl", "wait", "--for=condition=Available", f"apiservice/{VERSION}.{GROUP}")
        yield
    finally:
        run("kubectl", "delete", "apiservice", f"{VERSION}.{GROUP}")
        server.shutdown()


@contextmanager
def prometheus(directory: Path, labels: dict[str, str], groups: list[Object], addresses: Addresses) -> Iterator[None]:
    """Scrapes the pods as a PodMonitor would, and evaluates these groups of rules."""
    directory.mkdir()
    scrape = {"job_name": "pods", "file_sd_configs": [{"files": ["targets.json"]}]}
    intervals = {"scrape_interval": "10s", "evaluation_interval": "10s"}
    config = {"global": intervals, "rule_files": ["rules.json"], "scrape_configs": [scrape]}
    (directory / "prometheus.json").write_text(json.dumps(config))
    (directory / "rules.json").write_text(json.dumps({"groups": groups}))
    stop = threading.Event()

    def discover() -> None:
        while not stop.wait(2):
            with suppress(Failure):
                pods = addresses().items()
                targets = [{"targets": [f"{ip}:{OPS_PORT}"], "labels": labels | {"pod": pod}} for pod, ip in pods]
                (directory / "targets.new").write_text(json.dumps(targets))
                (directory / "targets.new").replace(directory / "targets.json")

    threading.Thread(target=discover, daemon=True).start()
    options = ["--config.file=prometheus.json", "--storage.tsdb.path=data", f"--web.listen-address={PROMETHEUS}"]
    with subprocess.Popen(["prometheus", *options, "--log.level=error"], cwd=directory) as process:
        try:
            eventually(lambda: query("up"), 30)
            yield
        finally:
            stop.set()
            process.kill()


def query(expression: str) -> list[Object]:
    try:
        answer = _get(f"http://{PROMETHEUS}/api/v1/query?{urlencode({'query': expression})}")
    except OSError as error:
        raise Failure(f"Prometheus does not answer: {error}") from None
    return list(json.loads(answer)["data"]["result"])
