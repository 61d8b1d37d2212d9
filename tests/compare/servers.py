"""Rookery, Prosody and ejabberd with equivalent settings: no TLS, and cheap passwords."""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field

from pykit.ejabberd import Ejabberd
from pykit.postgres import Postgres
from pykit.prosody import Prosody
from pykit.rookery import Cluster, Rookery
from pykit.server import Server

HOST = "localhost"
SERVICE = f"conference.{HOST}"

ROOKERY = """
auth.iterations = 4096
listener.c2s.starttls = "off"
muc.default_options = ["members_by_default=1", "publicroom=1"]
admin.ejabberd_api = { enabled = true, default_version = 0 }
[[host]]
name = "localhost"
"""

PROSODY = """
modules_enabled = { "blocklist"; "carbons"; "disco"; "mam"; "pep"; "ping"; "register"; "roster"; "saslauth" }
modules_disabled = { "s2s" }
storage = "memory"
authentication = "internal_plain"
allow_registration = true
allow_unencrypted_plain_auth = true
c2s_require_encryption = false
network_settings = { nagle = false }
VirtualHost "localhost"
Component "conference.localhost" "muc"
modules_enabled = { "muc_mam" }
muc_room_default_public = true
muc_tombstones = false
"""

EJABBERD = """
s2s_access: none
modules:
  mod_admin_extra: {}
  mod_blocking: {}
  mod_caps: {}
  mod_carboncopy: {}
  mod_disco: {}
  mod_http_api: {}
  mod_mam: {default: always}
  mod_muc:
    default_room_options: {mam: true, moderated: false, allow_change_subj: false}
  mod_muc_admin: {}
  mod_offline: {}
  mod_ping: {}
  mod_privacy: {}
  mod_pubsub: {plugins: [flat, pep]}
  mod_roster: {}
"""


@dataclass
class Deployment:
    """One server, or the nodes of a cluster."""

    name: str
    nodes: Sequence[Server]
    mechanism: str = "PLAIN"
    api_listener: str = ""
    api_headers: Mapping[str, str] = field(default_factory=dict)

    def call(self, command: str, arguments: str) -> tuple[int, str]:
        """Calls ejabberd's API."""
        path = f"/api/{command}"
        status, _, body = self.nodes[-1].request(self.api_listener, "POST", path, arguments.encode(), self.api_headers)
        return status, body.decode()


def start(stack: ExitStack, is_clustered: bool) -> list[Deployment]:
    """Returns Rookery, ejabberd and Prosody, in this order."""
    ejabberd, prosody = Ejabberd(config=EJABBERD), Prosody(config=PROSODY)
    for peer in (ejabberd, prosody):
        stack.callback(peer.close)
        peer.start(wait=False)
    nodes = [Rookery(config=ROOKERY, listeners=["c2s"]) for _ in range(3 if is_clustered else 1)]
    if is_clustered:
        stack.enter_context(Cluster(nodes, stack.enter_context(Postgres()).rookery_settings()))
    else:
        stack.enter_context(nodes[0])
    headers = {"Authorization": f"Bearer {nodes[0].token('admin')}"}
    for peer in (ejabberd, prosody):
        peer.wait_ready(peer.is_ready, peer.start_timeout)
    return [
        Deployment("Rookery", nodes, "SCRAM-SHA-1", "ops", headers),
        Deployment("ejabberd", [ejabberd], api_listener="http"),
        Deployment("Prosody", [prosody]),
    ]
