"""Rookery, alone or as a cluster with Redis."""

import subprocess
import urllib.request
from dataclasses import dataclass
from pathlib import Path

from pykit.certificates import Authority
from pykit.ports import free_port
from pykit.processes import Process, is_listening
from pykit.programs import redis_server, rookery

XMPP_DOMAIN, SIP_DOMAIN = "capulet.example", "montague.example"
#: The name in `sip.advertise` of a cluster. kamailio.cfg routes it to a node, as a load balancer would.
CLUSTER_NAME = "gateway.example"
PASSWORD = "wherefore-art-thou"

CONFIG = """
data_dir = "{node.directory}/data"
[[host]]
name = "{xmpp_domain}"
[tls]
certificate = "{node.identity.certificate}"
key = "{node.identity.key}"
[auth]
iterations = 4096
[listener.c2s]
address = ["127.0.0.1:{node.c2s_port}"]
[listener.c2s_tls]
address = []
[listener.http]
address = []
[listener.relay]
address = []
[listener.ops]
address = ["127.0.0.1:{node.ops_port}"]
[federation]
address = []
[shutdown]
grace_seconds = 0
[[sip.domain]]
name = "{sip_domain}"
proxy = "127.0.0.1:{proxy.port}"
transport = "{proxy.transport}"
format = "{proxy.format}"
max_message_bytes = {proxy.max_message_bytes}
[sip]
authorities = "{node.authority.certificate}"
{listeners}
"""

CLUSTER_CONFIG = """
advertise = "{name}"
[store]
kind = "redis"
[store.redis]
urls = ["redis://127.0.0.1:{redis_port}"]
durability = "reply"
[cluster]
listen = "127.0.0.1:{port}"
peers = ["127.0.0.1:{seed_port}"]
"""


@dataclass(frozen=True)
class ProxySettings:
    """The values of the `[[sip.domain]]` table."""

    port: int
    transport: str = "udp"
    format: str = "text"
    max_message_bytes: int = 1300


class Rookery(Process):
    def __init__(self, parent: Path, authority: Authority, proxy: ProxySettings, more_config: str = ""):
        """`more_config` continues the `[sip]` table."""
        super().__init__(parent)
        self.authority, self.identity = authority, authority.issue(XMPP_DOMAIN)
        self.c2s_port, self.ops_port, self.sip_port = free_port(), free_port(), free_port(udp=True)
        self.sip_uri = f"sip:127.0.0.1:{self.sip_port};transport={proxy.transport}"
        address = f'["127.0.0.1:{self.sip_port}"]'
        listeners = f"address = []\ntls_address = {address}" if proxy.transport == "tls" else f"address = {address}"
        config = CONFIG.format(
            node=self, proxy=proxy, listeners=listeners, xmpp_domain=XMPP_DOMAIN, sip_domain=SIP_DOMAIN
        )
        self.command = [str(rookery()), "--config", self.write("rookery.toml", config + more_config)]

    def start(self) -> None:
        self.spawn(*self.command)
        self.wait_ready(self.is_ready)

    def is_ready(self) -> bool:
        try:
            self.get("readyz")
        except OSError:
            return False
        return True

    def get(self, path: str) -> str:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.ops_port}/{path}", timeout=5) as response:
            return str(response.read().decode())

    def metric(self, name: str, **labels: str) -> float:
        """The sum of a metric's series that have these labels."""
        series = (line.rpartition(" ") for line in self.get("metrics").splitlines())
        return sum(
            float(value)
            for key, _, value in series
            if key.partition("{")[0] == name and all(f'{label}="{text}"' in key for label, text in labels.items())
        )

    def add_account(self, jid: str) -> None:
        subprocess.run([*self.command, "user", "add", jid], input=PASSWORD.encode(), check=True, capture_output=True)


class Redis(Process):
    def __init__(self, parent: Path):
        super().__init__(parent)
        self.port = free_port()

    def start(self) -> None:
        self.spawn(str(redis_server()), "--port", str(self.port), "--bind", "127.0.0.1", "--save", "")
        self.wait_ready(lambda: is_listening(self.port))


class Cluster:
    """Three nodes and their Redis."""

    def __init__(self, parent: Path, authority: Authority, proxy: ProxySettings):
        self.redis = Redis(parent)
        ports = [free_port() for _ in range(3)]
        configs = (
            CLUSTER_CONFIG.format(name=CLUSTER_NAME, redis_port=self.redis.port, port=port, seed_port=ports[0])
            for port in ports
        )
        self.nodes = [Rookery(parent, authority, proxy, config) for config in configs]

    def start(self) -> None:
        self.redis.start()
        for node in self.nodes:
            node.start()

    def kill(self) -> None:
        for process in (*self.nodes, self.redis):
            process.kill()
