"""Kamailio as the registrar, proxy and presence server of the SIP domain."""

import re
import shutil
import subprocess
from pathlib import Path

from pykit.certificates import Authority, Identity
from pykit.ports import free_port
from pykit.processes import Process
from servers import Rookery

TABLES = Path("/usr/share/kamailio/dbtext/kamailio")

# Kamailio verifies the gateway's certificate, whichever side connects.
TLS_PROFILE = """
[{role}:default]
method = TLSv1.2+
verify_certificate = yes
require_certificate = yes
certificate = {identity.certificate}
private_key = {identity.key}
ca_list = {authority.certificate}
"""


class Kamailio(Process):
    """Listens on `port` for UDP and TCP, and on `tls_port` after `enable_tls`."""

    def __init__(self, parent: Path):
        super().__init__(parent)
        self.port, self.tls_port = free_port(udp=True), free_port()
        self.control_socket = f"unix:{self.directory}/control"
        self.preamble = [
            f'#!define CONTROL_SOCKET "{self.control_socket}"',
            f"listen=udp:127.0.0.1:{self.port}",
            f"listen=tcp:127.0.0.1:{self.port}",
        ]

    def enable_tls(self, identity: Identity, authority: Authority) -> None:
        profiles = (TLS_PROFILE.format(role=it, identity=identity, authority=authority) for it in ("server", "client"))
        config = self.write("tls.cfg", "".join(profiles))
        self.preamble += ["#!define WITH_TLS", f'#!define TLS_CONFIG "{config}"']
        self.preamble += [f"listen=tls:127.0.0.1:{self.tls_port}"]

    def enable_presence_server(self) -> None:
        tables = shutil.copytree(TABLES, self.directory / "tables")
        self.preamble += ["#!define WITH_PRESENCE", f'#!define DATABASE "text://{tables}"']

    def start(self, gateway: Rookery) -> None:
        routes = Path(__file__).with_name("kamailio.cfg").read_text()
        config = self.write("kamailio.cfg", "\n".join([*self.preamble, routes]))
        directory = str(self.directory)
        self.spawn("kamailio", "-DD", "-E", "-f", config, "-Y", directory, "-w", directory, "--atexit=no")
        self.wait_ready(lambda: self.route_to(gateway))

    def route_to(self, gateway: Rookery) -> bool:
        """Sends further requests for the XMPP domain to this node. Returns whether Kamailio took the command."""
        command = ["kamcmd", "-s", self.control_socket, "pv.shvSet", "gateway", "str", f"s:{gateway.sip_uri}"]
        return subprocess.run(command, capture_output=True).returncode == 0

    def transports(self, sender: str) -> set[str]:
        """The transports over which a user's requests have arrived."""
        return set(re.findall(rf"request \w+ from {sender} over (\w+):", self.output()))

    def message_types(self, sender: str) -> list[str]:
        """The media types of a user's MESSAGE requests."""
        return re.findall(rf"request MESSAGE from {sender} over \w+: ([\w/-]+)", self.output())

    def message_statuses(self, sender: str) -> list[int]:
        """The final responses to a user's MESSAGE requests."""
        return [int(it) for it in re.findall(rf"response ([2-6]\d\d) to MESSAGE from {sender}\.", self.output())]
