"""An indexed OpenLDAP on loopback, and the servers that check passwords with it."""

import base64
import hashlib
import subprocess
from pathlib import Path

import kit
from accounts import PASSWORD
from servers import Ejabberd, Server, output

BASE = "dc=example,dc=org"
SERVICE_DN = f"uid=service,{BASE}"
CONFIG = f"""\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
loglevel 0
database mdb
maxsize {1 << 30}
suffix {BASE}
directory .
index objectClass,uid eq
database monitor
"""


class Slapd(Server):
    """Has no TLS and a cheap password hash, so that it does not limit the login rate."""

    name = "slapd"

    @property
    def url(self) -> str:
        return f"ldap://127.0.0.1:{self.starttls}"

    def version(self) -> str:
        return output(["dpkg-query", "-W", "-f", "slapd ${Version}", "slapd"])

    def ports(self) -> list[int]:
        return [self.starttls]

    def seed(self) -> None:
        self.root.write("slapd.conf", CONFIG)
        (self.directory / "password").write_text(PASSWORD)
        hashed = base64.b64encode(hashlib.sha1(PASSWORD.encode() + b"salt").digest() + b"salt").decode()
        entries = f"dn: {BASE}\nobjectClass: domain\ndc: example\n" + "".join(
            f"\ndn: uid={name},{BASE}\nobjectClass: inetOrgPerson\nuid: {name}\ncn: {name}\nsn: {name}\n"
            f"mail: {name}@example.org\nuserPassword: {{SSHA}}{hashed}\n"
            for name in ["service", *(f"{group.prefix}{it}" for group in self.groups for it in range(group.count))]
        )
        self.root.run("/usr/sbin/slapadd", "-q", "-f", "slapd.conf", stdin=entries)

    def launch(self, plain: bool) -> None:
        self.root.spawn("/usr/sbin/slapd", "-d", "0", "-f", "slapd.conf", "-h", self.url)

    def completed(self, operation: str) -> int:
        """Counts the operations of one kind, including the bind and search of each earlier call."""
        command = ["ldapsearch", "-xLLL", "-H", self.url, "-b", f"cn={operation},cn=Operations,cn=Monitor"]
        return int(subprocess.check_output([*command, "monitorOpCompleted"]).split()[-1])

    def rookery_settings(self) -> str:
        """Lifts the rate limit, because ejabberd has none."""
        return (
            f'requests_per_second = 1000000\n[directory.ldap]\nservers = ["{self.url}"]\nstarttls = false\n'
            f'base = "{BASE}"\nbind_dn = "{SERVICE_DN}"\npassword_file = "{self.directory}/password"\n'
        )


class EjabberdOnLdap(Ejabberd):
    """Runs without its password cache, which would answer a repeated login for an hour without asking slapd."""

    def __init__(self, directory: Path, slapd: Slapd):
        super().__init__(directory, [])
        self.slapd = slapd
        self.flags = [*self.flags, *kit.ejabberd.NO_BUSY_WAIT]

    def seed(self) -> None:
        """The accounts are in slapd."""

    def configuration(self, number: int, **words: object) -> str:
        text = super().configuration(number)
        text = text.replace("auth_password_format: scram", "auth_method: ldap\nauth_use_cache: false")
        # A connection that overflows the backlog waits a second for TCP's retry.
        text = text.replace("module: ejabberd_c2s", "module: ejabberd_c2s\n    backlog: 1024")
        return (
            f'{text}\nldap_servers: ["127.0.0.1"]\nldap_port: {self.slapd.starttls}\nldap_base: "{BASE}"\n'
            f'ldap_filter: "(objectClass=person)"\nldap_rootdn: "{SERVICE_DN}"\nldap_password: "{PASSWORD}"\n'
        )
