"""ejabberd and Rookery with equivalent settings."""

import json
import ssl
from base64 import b64encode
from typing import Any

from pykit import ejabberd, rookery, server
from pykit.certificates import Authority

HOST = "localhost"
SERVICE = f"conference.{HOST}"
ROOM = f"room@{SERVICE}"
ADMIN = f"admin@{HOST}"
PASSWORD = "wherefore"

EJABBERD = """
s2s_access: none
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
auth = {{ iterations = 4096, failures_per_address = 1000 }}
features.push = {{ include_body = true, include_sender = true }}
admin.ejabberd_api = {{ enabled = true, default_version = {version} }}
tls = {{ certificate = "{identity.certificate}", key = "{identity.key}" }}
[[host]]
name = "localhost"
"""

#: The HTTP status and the JSON body.
Answer = tuple[int, Any]


def basic(user: str, password: str) -> dict[str, str]:
    return {"Authorization": f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"}


class Server(server.Server):
    start_timeout: float = 120
    api_listener: str
    api_password = PASSWORD

    def _create_certificate(self) -> None:
        authority = Authority(self.directory)
        self.identity = authority.issue(HOST)
        self.tls = ssl.create_default_context(cafile=authority.certificate)

    def http(self, method: str, path: str, body: str = "", headers: dict[str, str] | None = None) -> Answer:
        """Sends a request to the API. Without `headers`, it has the administrator's credentials."""
        if headers is None:
            headers = basic(ADMIN, self.api_password)
        status, _, answer = self.request(self.api_listener, method, f"/api/{path}", body.encode(), headers)
        return status, json.loads(answer)

    def call(self, command: str, /, **arguments: Any) -> Answer:
        return self.http("POST", command, json.dumps(arguments))

    def result(self, command: str, /, **arguments: Any) -> Any:
        status, body = self.call(command, **arguments)
        assert status == 200, self.describe(f"answered {command} {arguments} with {status} {body}")
        return body


class Ejabberd(Server, ejabberd.Ejabberd):
    api_listener = "http"

    def __init__(self) -> None:
        super().__init__()
        self._create_certificate()
        api = self.listener("http", request_handlers={"/api": "mod_http_api"})
        listeners = [self.listener("c2s_tls", "c2s", tls=True), api]
        self.configure(EJABBERD, {"certfiles": [self.identity.certificate, self.identity.key], "listen": listeners})
        self.add_accounts([ADMIN], PASSWORD)


class Rookery(Server, rookery.Rookery):
    """Uses the default ports, because each test class has its own network."""

    api_listener = "ops"

    def __init__(self, default_version: int = 0):
        super().__init__(listeners=None)
        self._create_certificate()
        self.config.write_text(ROOKERY.format(version=default_version, identity=self.identity))

    def start(self, *, wait: bool = True) -> None:
        super().start()
        self.api_password = self.token("admin")
        # ejabberd needs this account for its API, and both servers must list the same accounts.
        self.result("register", user="admin", host=HOST, password=PASSWORD)
