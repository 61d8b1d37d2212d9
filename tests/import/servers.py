"""The old servers, Rookery and PostgreSQL. Each ends with the test class that created it."""

import json
import subprocess
import tempfile
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from unittest import TestCase
from urllib.parse import urlsplit

from ejabberd.servers import START_TIMEOUT, erlang_libraries
from pykit.ports import free_port
from pykit.processes import TIMEOUT, Process, is_listening
from pykit.programs import find, postgres_directory, rookery

#: The old servers keep SCRAM-SHA-1 keys for the first host, and plain passwords for the second.
HOST, PLAIN_HOST = HOSTS = "one.test", "two.test"
#: PostgreSQL and Prosody refuse to run as root, which is the only user in the suite's namespace.
UNPRIVILEGED = ("unshare", "--map-user=65534", "--map-group=65534")

EJABBERD = """
hosts: [one.test, two.test]
loglevel: warning
acme: {auto: false}
s2s_access: none
registration_timeout: infinity
listen:
  - {port: CLIENT_PORT, ip: 127.0.0.1, module: ejabberd_c2s}
  - port: HTTP_PORT
    ip: 127.0.0.1
    module: ejabberd_http
    request_handlers: {/api: mod_http_api, /attachments: mod_http_upload}
api_permissions:
  tests: {from: mod_http_api, who: all, what: "*"}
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

EJABBERD_SQL = """
auth_method: sql
default_db: sql
sql_type: pgsql
sql_server: 127.0.0.1
sql_username: test
sql_pool_size: 1
"""

PROSODY = """
data_path = "data"; certificates = "."; log = { warn = "*console" }
admins = { "alice@one.test" }
interfaces = { "127.0.0.1" }; http_interfaces = { "127.0.0.1" }; https_ports = {}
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
data_dir = "data"
host = [{{ name = "one.test", privacy_lists = true }}, {{ name = "two.test", privacy_lists = true }}]
auth.iterations = 4096
{settings}
[listener]
c2s = {{ address = ["127.0.0.1:{client_port}"], starttls = "optional" }}
http = {{ address = ["127.0.0.1:{http_port}"], url = "https://chat.one.test" }}
c2s_tls.address = []
relay.address = []
ops.address = []
"""


class Program(Process):
    def __init__(self, owner: type[TestCase]):
        super().__init__(Path(owner.enterClassContext(tempfile.TemporaryDirectory())))
        owner.addClassCleanup(self.kill)

    def run(self, *command: str | Path) -> str:
        """Runs a command in the directory, and returns its output. It must succeed."""
        done = subprocess.run(command, cwd=self.directory, capture_output=True, text=True, timeout=START_TIMEOUT)
        assert done.returncode == 0, f"{command} ended with {done.returncode}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def new_directory(self) -> Path:
        return Path(tempfile.mkdtemp(dir=self.directory))

    def shut_down(self) -> None:
        self.child.terminate()
        self.child.wait(TIMEOUT)
        self.kill()


class Postgres(Program):
    def __init__(self, owner: type[TestCase]):
        super().__init__(owner)
        self.programs = postgres_directory()
        self.run(*UNPRIVILEGED, self.programs / "initdb", "--no-sync", "-Utest", "-EUTF8", "--locale=C", "data")
        self.spawn(*UNPRIVILEGED, str(self.programs / "postgres"), "-D", "data", "-k", "")
        owner.addClassCleanup(self.run, *UNPRIVILEGED, self.programs / "pg_ctl", "stop", "-Ddata", "-mimmediate")
        self.wait_ready(lambda: "ready to accept connections" in self.output())

    def create(self, database: str, schema: str = "") -> str:
        """Creates a database, and returns its URL."""
        url = f"postgres://test@127.0.0.1/{database}"
        self.run(self.programs / "createdb", "-h127.0.0.1", "-Utest", database)
        if schema:
            self.run(self.programs / "psql", "-X1", "--set=ON_ERROR_STOP=1", "--file", schema, url)
        return url

    def dump(self, url: str) -> Path:
        file = self.new_directory() / "dump.sql"
        self.run(self.programs / "pg_dump", "--file", file, url)
        return file


class Server(Program):
    def __init__(self, owner: type[TestCase]):
        super().__init__(owner)
        self.client_port, self.http_port = free_port(), free_port()

    def http(self, method: str, url: str, body: bytes | None = None, **headers: str) -> tuple[int, str, bytes]:
        """Sends a request as if the URL's host pointed here. Returns the status, the media type and the body."""
        parts = urlsplit(url)
        with closing(HTTPConnection("127.0.0.1", self.http_port, TIMEOUT)) as connection:
            connection.request(method, parts.path, body, headers | {"Host": parts.netloc})
            response = connection.getresponse()
            return response.status, response.headers.get_content_type(), response.read()


class Ejabberd(Server):
    def __init__(
        self,
        owner: type[TestCase],
        settings: str = "",
        databases: tuple[str, str] = ("old", "old"),
        second_format: str = "plain",
    ):
        super().__init__(owner)
        self.uploads = self.new_directory()
        macros = {"CLIENT_PORT": self.client_port, "HTTP_PORT": self.http_port, "DOCROOT": str(self.uploads)}
        macros |= {"FIRST_DATABASE": databases[0], "SECOND_DATABASE": databases[1], "SECOND_FORMAT": second_format}
        self.config = self.write("ejabberd.yml", f"define_macro: {json.dumps(macros)}{EJABBERD}{settings}")
        environment = (f"ERL_LIBS={erlang_libraries()}", f"EJABBERD_CONFIG_PATH={self.config}", "EJABBERD_LOG_PATH=log")
        no_busy_waiting = ("+S", "1", "+sbwt", "none", "+sbwtdcpu", "none", "+sbwtdio", "none")
        application = ("-mnesia", "dir", '"data"', "-s", "ejabberd", "-eval", 'file:write_file(ready, "")')
        self.spawn("env", *environment, "erl", *no_busy_waiting, "-noinput", *application)
        self.wait_ready((self.directory / "ready").exists, START_TIMEOUT)

    def call(self, command: str, /, **arguments: str | Path) -> None:
        """Runs a command of `ejabberdctl`."""
        status, _, body = self.http("POST", f"//{HOST}/api/{command}", json.dumps(arguments, default=str).encode())
        assert status == 200 and not json.loads(body), self.describe(f"answered {command} with {body!r}")

    def dump(self) -> Path:
        self.call("dump", file=self.directory / "dump.txt")
        return self.directory / "dump.txt"

    def xep0227(self) -> Path:
        directory = self.new_directory()
        self.call("export_piefxis", dir=directory)
        return directory


class Prosody(Server):
    def __init__(self, owner: type[TestCase]):
        super().__init__(owner)
        self.data = self.directory / "data"
        self.data.mkdir()

    def start(self, settings: str = "", vcard: str = "vcard_legacy", authentication: str = "internal_plain") -> None:
        ports = f"c2s_ports = {{ {self.client_port} }}; http_ports = {{ {self.http_port} }}"
        choices = f"local VCARD, SECOND_AUTHENTICATION = '{vcard}', '{authentication}'"
        config = self.write("prosody.cfg.lua", "\n".join([ports, choices, settings, PROSODY]))
        self.spawn(*UNPRIVILEGED, "prosody", "-F", "--config", config)
        self.wait_ready(lambda: is_listening(self.client_port))

    def migrate(self, directory: Path, *arguments: str) -> None:
        """Runs a copy of prosody-migrator, because its directory for XEP-0227 is fixed in its text."""
        script = self.write(
            "migrator", find("prosody-migrator").read_text().replace("/var/lib/prosody", str(directory))
        )
        Path(script).chmod(0o755)
        config = self.write("migrator.cfg.lua", MIGRATOR.replace("DATA", str(self.data)))
        self.run(*UNPRIVILEGED, script, f"--config={config}", *arguments)

    def xep0227(self) -> Path:
        directory = self.new_directory()
        self.migrate(directory, "files", "xml")
        return directory


class Rookery(Server):
    def __init__(self, owner: type[TestCase], settings: str = ""):
        super().__init__(owner)
        self.write("rookery.toml", ROOKERY.format(settings=settings, **vars(self)))

    def command(self, *arguments: str | Path) -> str:
        return self.run(rookery(), *arguments)

    def start(self) -> None:
        self.spawn(str(rookery()))
        self.wait_ready(lambda: " ready " in self.output(), START_TIMEOUT)


def cluster(owner: type[TestCase], postgres: Postgres) -> list[Rookery]:
    """Three nodes that are not started yet."""
    addresses = [f"127.0.0.1:{free_port()}" for _ in range(3)]
    shared = f"""
        store = {{ kind = "postgres", postgres = {{ url = "{postgres.create("rookery")}", durability = "restart" }} }}
        uploads = {{ directory = "{postgres.new_directory()}", shared = true }}
        cluster.peers = ["{addresses[0]}"]
    """
    return [Rookery(owner, f'{shared}cluster.listen = "{address}"') for address in addresses]
