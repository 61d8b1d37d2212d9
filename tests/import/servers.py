"""The old servers, Rookery and PostgreSQL. Each ends with the test class that created it."""

import tempfile
from pathlib import Path
from typing import Any
from unittest import TestCase
from urllib.parse import urlsplit

from pykit import ejabberd, postgres, prosody, rookery, server
from pykit.namespaces import unprivileged
from pykit.programs import find

#: The old servers keep SCRAM-SHA-1 keys for the first host, and plain passwords for the second.
HOST, PLAIN_HOST = HOSTS = "one.test", "two.test"
COMMAND_TIMEOUT = 120

EJABBERD = """
hosts: [one.test, two.test]
s2s_access: none
registration_timeout: infinity
host_config:
  one.test: {auth_password_format: scram, sql_database: FIRST_DATABASE}
  two.test: {auth_password_format: SECOND_FORMAT, sql_database: SECOND_DATABASE}
append_host_config:
  one.test:
    modules:
      mod_http_upload: {put_url: "https://upload.one.test/attachments", docroot: DOCROOT, access: all}
modules:
  mod_admin_extra: {}
  mod_blocking: {}
  mod_caps: {}
  mod_disco: {}
  mod_mam: {default: always}
  mod_muc: {default_room_options: {mam: true, allow_subscription: true}}
  mod_offline: {}
  mod_ping: {}
  mod_privacy: {}
  mod_private: {}
  mod_pubsub: {plugins: [flat, pep]}
  mod_push: {}
  mod_register: {}
  mod_roster: {}
  mod_shared_roster: {}
  mod_vcard: {}
"""

PROSODY = """
admins = { "alice@one.test" }
modules_enabled = { "blocklist"; "disco"; "mam"; "pep"; "ping"; "private"; "register"; "roster"; "saslauth"; VCARD }
modules_disabled = { "s2s" }
c2s_require_encryption = false; allow_registration = true; default_iteration_count = 4096
VirtualHost "one.test"
  authentication = "internal_hashed"
VirtualHost "two.test"
  authentication = SECOND_AUTHENTICATION
Component "conference.one.test" "muc"
  modules_enabled = { "muc_mam" }
Component "pubsub.one.test" "pubsub"
Component "upload.one.test" "http_file_share"
  http_external_url = "https://upload.one.test/"
"""

MIGRATOR = """
local stores = { "accounts", "roster", "vcard", "private", "archive-archive", "pep-pubsub" }
local hosts = { ["one.test"] = stores; ["two.test"] = stores }
files { type = "internal"; path = "DATA"; hosts = hosts }
xml { type = "xep0227"; hosts = hosts }
"""

ROOKERY = """
host = [{ name = "one.test", privacy_lists = true }, { name = "two.test", privacy_lists = true }]
auth.iterations = 4096
listener.c2s.starttls = "optional"
listener.http.url = "https://chat.one.test"
"""


class Server(server.Server):
    command_timeout: float | None = COMMAND_TIMEOUT

    def __init__(self, owner: type[TestCase], **options: Any):
        super().__init__(**options)
        owner.addClassCleanup(self.close)

    def new_directory(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self.directory))

    def http(self, method: str, url: str, body: bytes | None = None, **headers: str) -> server.Response:
        """Sends a request as if the URL's host pointed here."""
        parts = urlsplit(url)
        return self.request("http", method, parts.path, body, headers | {"Host": parts.netloc})


class Postgres(Server, postgres.Postgres):
    def __init__(self, owner: type[TestCase]):
        super().__init__(owner)
        self.start()


class Ejabberd(Server, ejabberd.Ejabberd):
    def __init__(
        self,
        owner: type[TestCase],
        sql: Postgres | None = None,
        databases: tuple[str, str] = ("old", "old"),
        second_format: str = "plain",
        **settings: object,
    ):
        super().__init__(owner)
        self.uploads = self.new_directory()
        macros = {"FIRST_DATABASE": databases[0], "SECOND_DATABASE": databases[1], "SECOND_FORMAT": second_format}
        handlers = {"/api": "mod_http_api", "/attachments": "mod_http_upload"}
        settings["define_macro"] = macros | {"DOCROOT": self.uploads}
        settings["listen"] = [self.listener("c2s"), self.listener("http", request_handlers=handlers)]
        if sql:
            settings |= {"auth_method": "sql", "default_db": "sql", "sql_pool_size": 1, **sql.ejabberd_settings()}
        self.configure(EJABBERD, settings)
        self.start()

    def call(self, command: str, /, **arguments: str | Path) -> None:
        """Runs a command that has no result."""
        answer = self.ctl(command, **arguments)
        assert not answer, self.describe(f"answered {command} with {answer!r}")

    def dump(self) -> Path:
        self.call("dump", file=self.directory / "dump.txt")
        return self.directory / "dump.txt"

    def xep0227(self) -> Path:
        directory = self.new_directory()
        self.call("export_piefxis", dir=directory)
        return directory


class Prosody(Server, prosody.Prosody):
    def __init__(
        self,
        owner: type[TestCase],
        vcard: str = "vcard_legacy",
        authentication: str = "internal_plain",
        **settings: object,
    ):
        super().__init__(owner)
        self.configure(f"local VCARD, SECOND_AUTHENTICATION = '{vcard}', '{authentication}'{PROSODY}", settings)

    def migrate(self, directory: Path, *arguments: str) -> None:
        """Runs a copy of prosody-migrator, because its directory for XEP-0227 is fixed in its text."""
        script = self.write(
            "migrator", find("prosody-migrator").read_text().replace("/var/lib/prosody", str(directory))
        )
        Path(script).chmod(0o755)
        config = self.write("migrator.cfg.lua", MIGRATOR.replace("DATA", str(self.data)))
        self.run(*unprivileged(self.directory), script, f"--config={config}", *arguments)

    def xep0227(self) -> Path:
        directory = self.new_directory()
        self.migrate(directory, "files", "xml")
        return directory


class Rookery(Server, rookery.Rookery):
    start_timeout = COMMAND_TIMEOUT

    def __init__(self, owner: type[TestCase]):
        super().__init__(owner, config=ROOKERY, listeners=["c2s", "http"])


def cluster(owner: type[TestCase], store: Postgres) -> list[Rookery]:
    """Three nodes that are not started yet."""
    store.create("rookery")
    settings = {**store.rookery_settings("rookery"), "uploads.directory": store.new_directory(), "uploads.shared": True}
    return rookery.Cluster((Rookery(owner) for _ in range(3)), settings).nodes
