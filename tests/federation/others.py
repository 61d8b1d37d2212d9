"""Prosody and ejabberd of Debian. They ask the name server of the system, so each gets a system of its own."""

from pathlib import Path

from pykit.programs import Missing
from stage import PASSWORD, Authority, Server

# They know no other port for a name server than 53.
NAMES = "127.0.0.9"

PROSODY = """
daemonize = false; run_as_root = true
data_path = "{folder}/data"; pidfile = "{folder}/prosody.pid"; log = "{folder}/log"
interfaces = {{ "127.0.0.1" }}
c2s_ports = {{ {clients} }}; s2s_ports = {{ {servers} }}; c2s_direct_tls_ports = {{}}; s2s_direct_tls_ports = {{ {direct} }}
modules_enabled = {{
  "roster"; "saslauth"; "tls"; "dialback"; "disco"; "presence"; "message"; "iq"; "ping"; "smacks"; "s2s"; "s2s_bidi"; "c2s"; "pep"
}}
smacks_enabled_s2s = true
modules_disabled = {{ "http" }}
s2s_require_encryption = true; s2s_secure_auth = {insists}; authentication = "internal_plain"
ssl = {{ key = "{folder}/key.pem"; certificate = "{folder}/certificate.pem"; cafile = "{authorities}" }}
VirtualHost "{domain}"
Component "conference.{domain}" "muc"
"""

EJABBERD = """
hosts: ["{domain}"]
loglevel: warning
acme: {{auto: false}}
certfiles: ["{folder}/both.pem"]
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


def ejabberd_libraries() -> Path:
    """The folder with ejabberd's Erlang applications."""
    for application in Path("/usr/lib").glob("*/ejabberd-*"):
        return application.parent
    raise Missing("ejabberd is missing: there is no /usr/lib/*/ejabberd-*")


class Other(Server):
    """A server that is not ours."""

    def begin_apart(self, command: list[str]) -> None:
        resolver = self.folder / "resolv.conf"
        resolver.write_text(f"nameserver {NAMES}\n")
        own = f'mount --bind {resolver} /etc/resolv.conf && cd {self.folder} && exec "$@"'
        self.begin(["unshare", "--mount", "sh", "-c", own, "sh", *command])


class Prosody(Other):
    """Prosody."""

    def start(self, authority: Authority, people: list[str], insists: bool) -> None:
        """Insists on certificates of the authority, which signs its own, or takes dialback as well."""
        authority.sign(self.domain, self.folder)
        config = self.folder / "prosody.cfg.lua"
        config.write_text(PROSODY.format(**self.values(), authorities=authority.certificate, insists="true" if insists else "false"))
        accounts = self.folder / "data" / self.domain.replace(".", "%2e") / "accounts"
        accounts.mkdir(parents=True)
        for name in people:
            (accounts / f"{name}.dat").write_text(f'return {{ ["password"] = "{PASSWORD}"; }};')
        self.begin_apart(["prosody", "-F", "--config", str(config)])


class Ejabberd(Other):
    """ejabberd, without the control script: it looks for no other node."""

    def start(self, authority: Authority, people: list[str], insists: bool) -> None:
        """As for Prosody."""
        authority.sign(self.domain, self.folder)
        pieces = (self.folder / name for name in ("certificate.pem", "key.pem"))
        (self.folder / "both.pem").write_text("".join(piece.read_text() for piece in pieces))
        tls, dialback = ("required_trusted", "") if insists else ("required", "mod_s2s_dialback: {}")
        config = EJABBERD.format(**self.values(), authorities=authority.certificate, tls=tls, dialback=dialback)
        (self.folder / "ejabberd.yml").write_text(config)
        register = "".join(f'ok = ejabberd_auth:try_register(<<"{name}">>, <<"{self.domain}">>, <<"{PASSWORD}">>), ' for name in people)
        self.begin_apart(["env", *self.environment(), "erl", "-noinput", "-mnesia", "dir", f'"{self.folder}/data"', "-s", "ejabberd",
                          "-eval", f'{register}ok = file:write_file("ready", "").'])

    def is_ready(self) -> bool:
        return (self.folder / "ready").exists()

    def environment(self) -> list[str]:
        own = {"CONFIG_PATH": "ejabberd.yml", "LOG_PATH": "log", "PID_PATH": "pid"}
        return [f"HOME={self.folder}", f"ERL_LIBS={ejabberd_libraries()}", *(f"EJABBERD_{name}={self.folder}/{file}" for name, file in own.items())]
