"""Rookery, alone or as a cluster with Redis."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from pykit import rookery
from pykit.certificates import Authority
from pykit.redis import Redis

XMPP_DOMAIN, SIP_DOMAIN = "capulet.example", "montague.example"
#: The name in `sip.advertise` of a cluster. kamailio.cfg routes it to a node, as a load balancer would.
CLUSTER_NAME = "gateway.example"

CONFIG = """
[[host]]
name = "{xmpp_domain}"
[tls]
certificate = "{node.identity.certificate}"
key = "{node.identity.key}"
[auth]
iterations = 4096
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


@dataclass(frozen=True)
class ProxySettings:
    """The values of the `[[sip.domain]]` table."""

    port: int
    transport: str = "udp"
    format: str = "text"
    max_message_bytes: int = 1300


class Rookery(rookery.Rookery):
    def __init__(self, parent: Path, authority: Authority, proxy: ProxySettings, more_config: str = ""):
        """`more_config` continues the `[sip]` table."""
        super().__init__(parent, listeners=["c2s"])
        self.authority, self.identity = authority, authority.issue(XMPP_DOMAIN)
        self.sip_port = self.ports["sip"]
        self.sip_uri = f"sip:127.0.0.1:{self.sip_port};transport={proxy.transport}"
        address = f'["127.0.0.1:{self.sip_port}"]'
        listeners = f"address = []\ntls_address = {address}" if proxy.transport == "tls" else f"address = {address}"
        config = CONFIG.format(
            node=self, proxy=proxy, listeners=listeners, xmpp_domain=XMPP_DOMAIN, sip_domain=SIP_DOMAIN
        )
        self.config.write_text(config + more_config)


@contextmanager
def three_nodes(parent: Path, authority: Authority, proxy: ProxySettings) -> Iterator[list[Rookery]]:
    nodes = [Rookery(parent, authority, proxy, f'advertise = "{CLUSTER_NAME}"') for _ in range(3)]
    with Redis(parent) as redis, rookery.Cluster(nodes, redis.rookery_settings()):
        yield nodes
