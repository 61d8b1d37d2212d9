"""ejabberd and Rookery with equivalent settings. The ports are fixed, because each test class has its own network."""

import json
import ssl
import subprocess
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from pykit.certificates import Authority
from pykit.processes import TIMEOUT, Process
from pykit.programs import Missing, rookery

HOST = "localhost"
SERVICE = f"conference.{HOST}"
ROOM = f"room@{SERVICE}"
ADMIN = f"admin@{HOST}"
PASSWORD = "wherefore"
START_TIMEOUT = 120

EJABBERD = """
hosts: [localhost]
loglevel: warning
acme: {auto: false}
s2s_access: none
listen:
  - {port: 6223, ip: 127.0.0.1, module: ejabberd_c2s, tls: true}
  - {port: 6280, ip: 127.0.0.1, module: ejabberd_http, request_handlers: {/api: mod_http_api}}
api_permissions:
  backend: {from: mod_http_api, who: {user: admin@localhost}, what: "*"}
modules:
  mod_admin_extra: {}
  mod_disco: {}
  mod_http_api: {}
  mod_last: {}
  mod_mam: {default: always}
  mod_muc: {default_room_options: {mam: true}}
  mod_muc_admin: {}
  mod_offline: {}
  mod_push: {include_body: true, include_sender: true}
  mod_roster: {}
  mod_shared_roster: {}
  mod_vcard: {}
"""

ROOKERY = """
data_dir = "data"
auth = {{ iterations = 4096, failures_per_address = 1000 }}
features.push = {{ include_body = true, include_sender = true }}
admin.ejabberd_api = {{ enabled = true, default_version = {version} }}
tls = {{ certificate = "{identity.certificate}", key = "{identity.key}" }}
[[host]]
name = "localhost"
"""

#: The HTTP status and the JSON body.
Answer = tuple[int, Any]


def erlang_libraries() -> Path:
    for application in Path("/usr/lib").glob("*/ejabberd-23.01*"):
        return application.parent
    raise Missing("ejabberd 23.01 is missing: there is no /usr/lib/*/ejabberd-23.01*")


def basic(user: str, password: str) -> dict[str, str]:
    return {"Authorization": f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"}


class Server(Process):
    client_port: int
    api_port: int
    api_password = PASSWORD

    def __init__(self, parent: Path):
        super().__init__(parent)
        authority = Authority(self.directory)
        self.identity = authority.issue(HOST)
        self.tls = ssl.create_default_context(cafile=authority.certificate)

    def http(self, method: str, path: str, body: str = "", headers: dict[str, str] | None = None) -> Answer:
        """Sends a request to the API. Without `headers`, it has the administrator's credentials."""
        if headers is None:
            headers = basic(ADMIN, self.api_password)
        with closing(HTTPConnection("127.0.0.1", self.api_port, TIMEOUT)) as connection:
            connection.request(method, f"/api/{path}", body.encode(), headers)
            response = connection.getresponse()
            return response.status, json.loads(response.read())

    def call(self, command: str, /, **arguments: Any) -> Answer:
        return self.http("POST", command, json.dumps(arguments))

    def result(self, command: str, /, **arguments: Any) -> Any:
        status, body = self.call(command, **arguments)
        assert status == 200, self.describe(f"answered {command} {arguments} with {status} {body}")
        return body


class Ejabberd(Server):
    client_port, api_port = 6223, 6280

    def start(self) -> None:
        certificates = f'certfiles: ["{self.identity.certificate}", "{self.identity.key}"]'
        config = self.write("ejabberd.yml", EJABBERD + certificates)
        environment = (f"ERL_LIBS={erlang_libraries()}", f"EJABBERD_CONFIG_PATH={config}", "EJABBERD_LOG_PATH=log")
        no_busy_waiting = ("+S", "1", "+sbwt", "none", "+sbwtdcpu", "none", "+sbwtdio", "none")
        register = f'ok = ejabberd_auth:try_register(<<"admin">>, <<"{HOST}">>, <<"{PASSWORD}">>)'
        application = ("-mnesia", "dir", '"data"', "-s", "ejabberd", "-eval", f'{register}, file:write_file(ready, "")')
        self.spawn("env", *environment, "erl", *no_busy_waiting, "-noinput", *application)
        self.wait_ready((self.directory / "ready").exists, START_TIMEOUT)


class Rookery(Server):
    client_port, api_port = 5223, 9091

    def start(self, default_version: int = 0) -> None:
        self.write("rookery.toml", ROOKERY.format(version=default_version, identity=self.identity))
        self.spawn(str(rookery()))
        self.wait_ready(lambda: " ready " in self.output(), START_TIMEOUT)
        self.api_password = self.token("admin")
        # ejabberd needs this account for its API, and both servers must list the same accounts.
        self.result("register", user="admin", host=HOST, password=PASSWORD)

    def token(self, role: str) -> str:
        command = [str(rookery()), "--output", "json", "token", "create", role, "--role", role]
        return str(json.loads(subprocess.check_output(command, cwd=self.directory))["token"])
