"""The outages of the game day. Each sets up a healthy server, breaks it, and then does what users would."""

import contextlib
import shutil
import ssl
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from hashlib import sha1

from live import Probe
from pykit.certificates import Authority
from pykit.client import Client, Refused
from pykit.postgres import Postgres
from pykit.rookery import DEFAULT_PORTS, LOCALHOST, Rookery
from pykit.server import PASSWORD
from pykit.stream import Stream

USERS = [f"{name}@localhost" for name in ("alice", "bob", "carol", "dave")]
COMPONENT = '[[component]]\nname = "push.localhost"\nsecret = "only for this test"\n'
WEBHOOK_KEY = "whsec_" + "A" * 32


def log_in(node: Rookery, jid: str, password: str = PASSWORD) -> Client:
    tls = ssl.create_default_context(cafile=node.development_ca)
    return Client(node.ports["c2s_tls"], jid, tls, timeout=20).log_in(password)


def attempt(node: Rookery, jid: str, password: str = PASSWORD) -> None:
    """Logs in and out, whether that works or not."""
    with contextlib.suppress(OSError, Refused, AssertionError, EOFError):
        log_in(node, jid, password).close()


class Outage:
    #: The labels of the fault that the health must name.
    service = ""
    cause = ""
    alert = "RookeryServiceDegraded"
    #: The step of a probe that must fail too.
    step = ""
    config = LOCALHOST
    users = USERS

    def __init__(self, stack: ExitStack):
        self.stack = stack
        self.node = Rookery(config=self.config, listeners=DEFAULT_PORTS)
        stack.callback(self.node.close)
        self.node.override({"runtime.arbiters": 1, **self.settings()})
        self.node.start()
        self.node.add_accounts(self.users)
        self.probe = stack.enter_context(Probe(self.node, self.node.address("c2s"))) if self.step else None

    def settings(self) -> Mapping[str, object]:
        return {}

    def client(self, jid: str) -> Client:
        return self.stack.enter_context(log_in(self.node, jid))

    def begin(self) -> None:
        """Breaks something, unless the set-up is broken already."""

    def use(self) -> None:
        """Runs once a second during the outage."""


class UntrustedCertificate(Outage):
    service, cause, step = "handshakes", "certificate_rejected", "login"

    def begin(self) -> None:
        untrusted = Authority(self.node.directory).issue("localhost")
        shutil.copy(untrusted.key, self.node.data / "tls/key.pem")
        shutil.copy(untrusted.certificate, self.node.data / "tls/certificate.pem")


class CertificateOfAnotherDomain(Outage):
    service, cause = "handshakes", "certificate_invalid"

    def begin(self) -> None:
        other = Authority(self.node.directory).issue("other.example")
        shutil.copy(other.key, self.node.data / "tls/key.pem")
        shutil.copy(other.certificate, self.node.data / "tls/certificate.pem")


class NoMemory(Outage):
    service, cause = "handshakes", "at_capacity"

    def begin(self) -> None:
        self.node.config.write_text(self.config + "[limits]\nmemory_bytes = 16777216\n")

    def use(self) -> None:
        attempt(self.node, USERS[0])


class FullGateway(Outage):
    service, cause = "handshakes", "address_limit"
    config = LOCALHOST + "[limits]\nconnections_per_address = 3\n"

    def begin(self) -> None:
        for user in USERS[:3]:
            self.client(user)

    def use(self) -> None:
        attempt(self.node, USERS[3])


class OldPasswordBehindGateway(Outage):
    service, cause = "logins", "address_blocked"
    config = LOCALHOST + "[auth]\nfailures_per_address = 3\nwindow_seconds = 600\n"

    def begin(self) -> None:
        for user in USERS:
            attempt(self.node, user)

    def use(self) -> None:
        attempt(self.node, USERS[0], "the old password")
        attempt(self.node, USERS[1])


class OnPostgres(Outage):
    def settings(self) -> Mapping[str, object]:
        self.postgres = self.stack.enter_context(Postgres())
        return self.postgres.rookery_settings()

    def refuse_writes(self, table: str) -> None:
        self.postgres.sql("postgres", f"ALTER TABLE rookery.{table} ADD CONSTRAINT broken CHECK (false) NOT VALID")


class StoreDown(OnPostgres):
    service, cause, step = "logins", "store", "login"

    def begin(self) -> None:
        self.postgres.shut_down()


class StoreRefusesMessages(OnPostgres):
    service, cause, step = "messages", "store", "message"

    def begin(self) -> None:
        self.refuse_writes("undelivered")


class StoreRefusesRooms(OnPostgres):
    service, cause, step = "rooms", "store", "room"

    def settings(self) -> Mapping[str, object]:
        return {**super().settings(), "store.postgres.retry_timeout_ms": 5000}

    def begin(self) -> None:
        self.refuse_writes("records")


class UploadVolumeGone(Outage):
    service, cause, step = "uploads", "writes", "upload"

    def begin(self) -> None:
        uploads = self.node.data / "uploads"
        uploads.rename(self.node.data / "gone")
        uploads.touch()


class Federating(Outage):
    #: Nothing listens there.
    domains = ("127.77.0.1", "127.77.0.2", "127.77.0.3")

    def settings(self) -> Mapping[str, object]:
        return {
            "federation.address": self.node.address("s2s"),
            "federation.private_networks": "127.0.0.0/8",
            "federation.name_servers": self.node.address("dns"),
        }

    def begin(self) -> None:
        self.sender = self.client(USERS[0])

    def use(self) -> None:
        for domain in self.domains:
            self.sender.message(f"user@{domain}", "hello")


class FirewallClosed(Federating):
    service, cause = "federation", "unreachable"


class ResolverDown(Federating):
    service, cause = "federation", "dns"
    domains = ("a.example", "b.example", "c.example")


class ComponentAway(Outage):
    service, cause = "components", "not_connected"
    config = LOCALHOST + COMPONENT


class PushServiceFails(Outage):
    service, cause = "push", "service"
    config = LOCALHOST + COMPONENT

    def begin(self) -> None:
        self.service_stream = connect_component(self.node, self.stack)
        for user in USERS[1:]:
            with log_in(self.node, user) as phone:
                phone.set("<enable xmlns='urn:xmpp:push:0' jid='push.localhost' node='phone'/>")
        sender = self.client(USERS[0])
        for user in USERS[1:]:
            sender.message(user, "hello")

    def use(self) -> None:
        answer_requests(self.service_stream, "error")


class PushServiceIsSilent(PushServiceFails):
    def use(self) -> None:
        pass


class WebhookDown(Outage):
    service, cause = "webhooks", "events"

    def settings(self) -> Mapping[str, object]:
        return {"webhooks.url": f"http://{self.node.address('backend')}", "webhooks.secret": WEBHOOK_KEY}

    def use(self) -> None:
        attempt(self.node, USERS[0])


class CheckServiceDown(Outage):
    service, cause = "webhooks", "checks"

    def settings(self) -> Mapping[str, object]:
        url = f"http://{self.node.address('backend')}"
        return {"webhooks.check.url": url, "webhooks.check.messages": True, "webhooks.secret": WEBHOOK_KEY}

    def begin(self) -> None:
        self.sender = self.client(USERS[0])

    def use(self) -> None:
        self.sender.message(USERS[1], "hello")


class DirectoryDown(Outage):
    service, cause = "directories", "unavailable"
    users = []  # noqa: RUF012

    def settings(self) -> Mapping[str, object]:
        directory = f'[[directory]]\nname = "users"\nhttp.url = "http://{self.node.address("backend")}"\n'
        self.node.config.write_text(f'{LOCALHOST}auth.directory = "users"\n{directory}')
        return {}

    def use(self) -> None:
        attempt(self.node, USERS[0])


class BackupsStopped(Outage):
    service, cause, alert = "backups", "too_old", "RookeryBackupTooOld"
    config = LOCALHOST + "[backup]\nmax_age_seconds = 5\n"

    def begin(self) -> None:
        self.node.ctl("backup", "create", self.node.directory / "backup")


def connect_component(node: Rookery, stack: ExitStack) -> Stream:
    stream = stack.enter_context(Stream(node.ports["component"]))
    stream.open("xmlns='jabber:component:accept' to='push.localhost'")
    while stream.parser.header is None:
        stream.read()
    identifier = stream.parser.header.get("id")
    stream.send(f"<handshake>{sha1(f'{identifier}only for this test'.encode()).hexdigest()}</handshake>")
    stream.receive("handshake")
    return stream


def answer_requests(component: Stream, kind: str) -> None:
    """Answers the requests that have arrived, with results or temporary errors."""
    error = "<error type='wait'><internal-server-error xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>"
    while component.poll(0.1):
        pass
    while component.inbox:
        request = component.take()
        if request.get("type") == "set":
            attributes = f"type='{kind}' id='{request.get('id')}' from='push.localhost' to='{request.get('from')}'"
            component.send(f"<iq {attributes}>{error if kind == 'error' else ''}</iq>")


def repeat(action: Callable[[], None], is_over: Callable[[], bool]) -> None:
    while not is_over():
        action()
        time.sleep(1)


OUTAGES = [
    UntrustedCertificate,
    CertificateOfAnotherDomain,
    NoMemory,
    FullGateway,
    OldPasswordBehindGateway,
    StoreDown,
    StoreRefusesMessages,
    StoreRefusesRooms,
    UploadVolumeGone,
    FirewallClosed,
    ResolverDown,
    ComponentAway,
    PushServiceFails,
    PushServiceIsSilent,
    WebhookDown,
    CheckServiceDown,
    DirectoryDown,
    BackupsStopped,
]
