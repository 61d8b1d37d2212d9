"""A blocking XMPP client for Rookery, ejabberd and Prosody. It keeps every stanza as the server sent it.

Payloads and addresses are XML as written. Message bodies, form values, resources and nicknames are escaped.
"""

import html
import ssl
from base64 import b64decode, b64encode
from typing import Self
from uuid import uuid4
from xml.etree.ElementTree import Element

from pykit.processes import TIMEOUT
from pykit.scram import DIGESTS, Scram
from pykit.stream import Stream, name, text

SASL = "urn:ietf:params:xml:ns:xmpp-sasl"
SASL2 = "urn:xmpp:sasl:2"
MAM = "urn:xmpp:mam:2"
MUC = "http://jabber.org/protocol/muc"
PUBSUB = "http://jabber.org/protocol/pubsub"
RSM = "http://jabber.org/protocol/rsm"


class Refused(Exception):
    """The server answered with an error. The argument is its condition."""

    def __init__(self, condition: str, answer: Element):
        super().__init__(condition)
        self.add_note(text(answer))


def checked(stanza: Element) -> Element:
    """Raises `Refused` if the stanza is an error."""
    if stanza.get("type") == "error":
        condition = stanza.find("{*}error/{urn:ietf:params:xml:ns:xmpp-stanzas}*")
        raise Refused("" if condition is None else name(condition), stanza)
    return stanza


def escape(value: object) -> str:
    return html.escape(str(value))


def form(kind: str, prefix: str = "", **values: object) -> str:
    fields = "".join(f"<field var='{prefix}{var}'><value>{escape(it)}</value></field>" for var, it in values.items())
    header = f"<field var='FORM_TYPE' type='hidden'><value>{kind}</value></field>"
    return f"<x xmlns='jabber:x:data' type='submit'>{header}{fields}</x>"


class Client(Stream):
    def __init__(
        self,
        port: int,
        jid: str,
        tls: ssl.SSLContext | None = None,
        *,
        starttls: bool = False,
        address: str = "127.0.0.1",
        timeout: float = TIMEOUT,
        connect_timeout: float | None = None,
    ):
        """Opens a stream, but does not log in. With `tls`, it uses direct TLS unless `starttls` is set."""
        super().__init__(port, address, connect_timeout or timeout)
        self.timeout = timeout
        self.jid, self.full_jid = jid, ""
        self.user, self.host = jid.split("@")
        #: The account's salt in Base64, after a login with SCRAM.
        self.salt = ""
        try:
            if tls and starttls:
                self._restart()
                self.send("<starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>")
                self.receive("proceed")
            if tls:
                self.socket = tls.wrap_socket(self.socket, server_hostname=self.host)
            self.socket.settimeout(timeout)
            self.mechanisms = {it.text for it in self._restart().iter(f"{{{SASL}}}mechanism")}
        except BaseException:
            self.socket.close()
            raise

    def _restart(self) -> Element:
        self.open(f"xmlns='jabber:client' to='{self.host}' version='1.0'")
        self.features = self.receive("features")
        return self.features

    def log_in(self, password: str, resource: str = "", mechanism: str = "") -> Self:
        """Authenticates and binds, and sends no presence. Disconnects if that fails."""
        try:
            self.authenticate(password, mechanism)
            self.bind(resource)
        except BaseException:
            self.socket.close()
            raise
        return self

    def authenticate(self, password: str, mechanism: str = "") -> None:
        """By default, tries only the strongest mechanism on offer, like many real clients."""
        mechanism = mechanism or next((it for it in DIGESTS if it in self.mechanisms), "PLAIN")
        attributes = f"mechanism='{mechanism}'"
        if mechanism == "PLAIN":
            self._sasl("auth", f"\0{self.user}\0{password}", "success", attributes)
        else:
            scram = Scram(mechanism, self.user, password)
            challenge = self._sasl("auth", scram.first_message, "challenge", attributes)
            verifier = self._sasl("response", scram.respond(challenge), "success")
            assert verifier == scram.verifier, "the server's SCRAM signature is wrong"
            self.salt = scram.salt
        self._restart()

    def _sasl(self, tag: str, message: str, expected: str, attributes: str = "") -> str:
        self.send(f"<{tag} xmlns='{SASL}' {attributes}>{b64encode(message.encode()).decode()}</{tag}>")
        answer = self.take(lambda it: SASL in it.tag)
        if name(answer) != expected:
            raise Refused(name(next(iter(answer), answer)), answer)
        return b64decode(answer.text or "").decode()

    def bind(self, resource: str = "") -> None:
        request = resource and f"<resource>{escape(resource)}</resource>"
        bound = self.set(f"<bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'>{request}</bind>")
        self.full_jid = bound.findtext("{*}bind/{*}jid", "")
        self.jid = self.full_jid.partition("/")[0]

    def log_in_sasl2(self, mechanism: str, message: bytes, inline: str = "") -> Element:
        """Logs in with SASL2 and Bind 2, for mechanisms that send one message. Returns `<success/>`."""
        response = f"<initial-response>{b64encode(message).decode()}</initial-response>"
        requests = f"{inline}<bind xmlns='urn:xmpp:bind:0'/>"
        self.send(f"<authenticate xmlns='{SASL2}' mechanism='{mechanism}'>{response}{requests}</authenticate>")
        answer = self.take(lambda it: SASL2 in it.tag)
        # OAUTHBEARER sends its error as a challenge.
        if name(answer) == "challenge":
            self.send(f"<response xmlns='{SASL2}'>AQ==</response>")
            answer = self.receive("failure")
        if name(answer) != "success":
            raise Refused(name(answer[0]), answer)
        self.full_jid = answer.findtext("{*}authorization-identifier", "")
        return answer

    def request(self, kind: str, payload: str, to: str = "") -> Element:
        """Sends an IQ and returns its answer, which may be an error. `get` and `set` raise `Refused` instead."""
        identifier, address = uuid4().hex, to and f"to='{to}'"
        self.send(f"<iq type='{kind}' id='{identifier}' {address}>{payload}</iq>")
        return self.take(lambda it: it.get("id") == identifier and it.get("type") in ("result", "error"))

    def get(self, payload: str, to: str = "") -> Element:
        return checked(self.request("get", payload, to))

    def set(self, payload: str, to: str = "") -> Element:
        return checked(self.request("set", payload, to))

    def ping(self) -> None:
        self.get("<ping xmlns='urn:xmpp:ping'/>", self.host)

    def message(self, to: str, body: str, payload: str = "", kind: str = "chat") -> str:
        """Sends a message, and returns its id."""
        identifier = uuid4().hex
        self.send(f"<message to='{to}' type='{kind}' id='{identifier}'><body>{escape(body)}</body>{payload}</message>")
        return identifier

    def join(self, room: str, nick: str, password: str = "") -> Element:
        """Returns the message with the subject. The history stays in the inbox."""
        secret = password and f"<password>{escape(password)}</password>"
        self.send(f"<presence to='{room}/{escape(nick)}'><x xmlns='{MUC}'>{secret}</x></presence>")
        checked(self.take(lambda it: name(it) == "presence" and it.get("from") == f"{room}/{nick}"))
        return self.take(lambda it: it.get("from", "").startswith(room) and it.find("{*}subject") is not None)

    def archive(self, to: str = "", page_size: int = 50, /, **filters: str) -> list[Element]:
        """Returns the `<result/>` elements of all pages."""
        start, after = len(self.inbox), ""
        while True:
            page = f"<set xmlns='{RSM}'><max>{page_size}</max>{after}</set>"
            end = self.set(f"<query xmlns='{MAM}'>{form(MAM, **filters)}{page}</query>", to)[0]
            if end.get("complete") == "true" or not (last := end.findtext("{*}set/{*}last")):
                return [result for it in self.inbox[start:] for result in it.findall(f"{{{MAM}}}result")]
            after = f"<after>{last}</after>"
