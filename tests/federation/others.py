"""Prosody and ejabberd of Debian. They ask the name server of the system, so each gets a system of its own."""

from pykit import ejabberd, prosody
from stage import Authority, Server

# They know no other port for a name server than 53.
NAMES = "127.0.0.9"

PROSODY = """
c2s_direct_tls_ports = {{}}; s2s_direct_tls_ports = {{ {direct} }}
modules_enabled = {{
  "roster"; "saslauth"; "tls"; "dialback"; "disco"; "presence"; "message"; "iq"; "ping"; "smacks"; "s2s"; "s2s_bidi"; "c2s"; "pep"
}}
smacks_enabled_s2s = true
modules_disabled = {{ "http" }}
s2s_require_encryption = true; s2s_secure_auth = {insists}; authentication = "internal_plain"
ssl = {{ key = "{directory}/key.pem"; certificate = "{directory}/certificate.pem"; cafile = "{authorities}" }}
VirtualHost "{domain}"
Component "conference.{domain}" "muc"
"""

EJABBERD = """
hosts: ["{domain}"]
certfiles: ["{directory}/certificate.pem", "{directory}/key.pem"]
s2s_cafile: "{authorities}"
s2s_use_starttls: {tls}
listen:
  - {{port: {clients}, ip: "127.0.0.1", module: ejabberd_c2s, starttls: true}}
  - {{port: {servers}, ip: "127.0.0.1", module: ejabberd_s2s_in}}
  - {{port: {direct}, ip: "127.0.0.1", module: ejabberd_s2s_in, tls: true, max_stanza_size: 131072, shaper: s2s_shaper}}
shaper: {{slow: 14000}}
shaper_rules: {{s2s_shaper: slow}}
modules:
  mod_caps: {{}}
  mod_disco: {{}}
  mod_muc: {{}}
  mod_offline: {{}}
  mod_ping: {{}}
  mod_pubsub: {{plugins: [flat, pep]}}
  mod_roster: {{}}
  {dialback}
"""


class Other(Server):
    """A server that is not ours."""

    def start_with(self, people: list[str]) -> None:
        resolver = self.write("resolv.conf", f"nameserver {NAMES}\n")
        self.prefix = ["unshare", "--mount", "sh", "-c", 'mount --bind "$0" /etc/resolv.conf && exec "$@"', resolver]
        self.add_accounts(f"{name}@{self.domain}" for name in people)
        self.start()


class Prosody(Other, prosody.Prosody):
    def set_up(self, authority: Authority, people: list[str], insists: bool) -> None:
        """Insists on certificates of the authority, which signs its own, or takes dialback as well."""
        authority.sign(self.domain, self.directory)
        config = PROSODY.format(**vars(self), authorities=authority.certificate, insists="true" if insists else "false")
        self.configure(config, {"s2s_ports": [self.servers], "log": self.directory / "log", "certificates": "certs"})
        self.start_with(people)


class Ejabberd(Other, ejabberd.Ejabberd):
    def set_up(self, authority: Authority, people: list[str], insists: bool) -> None:
        """As for Prosody."""
        authority.sign(self.domain, self.directory)
        tls, dialback = ("required_trusted", "") if insists else ("required", "mod_s2s_dialback: {}")
        self.configure(EJABBERD.format(**vars(self), authorities=authority.certificate, tls=tls, dialback=dialback))
        self.start_with(people)
