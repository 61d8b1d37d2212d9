#!/usr/bin/env python3
"""Says what it costs to tell contacts what somebody listens to (XEP-0163), and to log in with hundreds of contacts, beside the peers.

`eventing.py [SERVER …]`: rookery, ejabberd and prosody if none is named. It takes about five minutes.
"""

import base64
import hashlib
import re
import select
import sys
import tempfile
import threading
import time
from pathlib import Path

from accounts import HOST, Group
from client import Client
from servers import CannotStart, Ejabberd, Prosody, Rookery, Server

SERVERS = {server.name: server for server in (Rookery, Ejabberd, Prosody)}
TUNE = "http://jabber.org/protocol/tune"
DISCO = "http://jabber.org/protocol/disco#info"
FEATURES = "".join(f"<feature var='{feature}'/>" for feature in (DISCO, f"{TUNE}+notify"))
VERIFICATION = base64.b64encode(hashlib.sha1(f"client/pc//Bench<{DISCO}<{TUNE}+notify<".encode()).digest()).decode()
PRESENCE = f"<presence><c xmlns='http://jabber.org/protocol/caps' hash='sha-1' node='urn:bench' ver='{VERIFICATION}'/></presence>"
PUBLISH = (f"<iq type='set' id='p{{0}}'><pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='{TUNE}'><item id='current'>"
           f"<tune xmlns='{TUNE}'><title>{{0}}</title></tune></item></publish></pubsub></iq>")

#: So many hear of it, and so often.
LISTENERS = 20
EVENTS = 3000
#: So many may be under way.
WINDOW = 10
#: The contacts of somebody who logs in, those of them who are there and have published something, and how often he does.
CONTACTS = 500
PRESENT = 50
LOGINS = 30
PATIENCE = 10


class Person(threading.Thread):
    """Somebody whose client answers what it can do, and counts what it hears."""

    def __init__(self, server: Server, user: str):
        super().__init__(daemon=True)
        self.client = Client(server.tls, user, "bench")
        self.counts = {b"<title>": 0, b"<presence": 0, b"type='result'": 0, b'type="result"': 0}
        self.changed = threading.Condition()
        # A TLS connection is for one thread at a time.
        self.connection = threading.Lock()
        self.send(PRESENCE)
        self.start()

    def send(self, text: str) -> None:
        with self.connection:
            self.client.socket.sendall(text.encode())

    def leave(self) -> None:
        self.send("</stream:stream>")
        self.join(PATIENCE)
        self.client.socket.close()

    def read(self) -> bytes:
        if not self.client.socket.pending():
            select.select([self.client.socket], [], [])
        with self.connection:
            return self.client.socket.recv(65536)

    def run(self) -> None:
        rest = b""
        while read := self.read():
            if b"</stream:stream>" in read:
                return
            # Only whole elements are looked at.
            whole, separator, rest = (rest + read).rpartition(b">")
            whole += separator
            for request in re.finditer(rb"<iq [^>]*>\s*<query [^>]*disco#info[^>]*>", whole):
                self.answer(request.group().decode())
            with self.changed:
                for word in self.counts:
                    self.counts[word] += whole.count(word)
                self.changed.notify_all()

    def answer(self, request: str) -> None:
        said = {name: value for name, value in re.findall(r"""(\w+)=['"]([^'"]*)['"]""", request)}
        if "get" not in request.split(">")[0]:
            return
        to = re.search(r"""<iq [^>]*from=['"]([^'"]*)""", request)
        node = f" node='{said['node']}'" if "node" in said else ""
        self.send(f"<iq type='result' id='{said['id']}' to='{to.group(1) if to else HOST}'><query xmlns='{DISCO}'{node}>"
                  f"<identity category='client' type='pc' name='Bench'/>{FEATURES}</query></iq>")

    def wait(self, count: int, *words: bytes) -> bool:
        """Until so many of these words have come, or for as long as anybody would wait."""
        with self.changed:
            return self.changed.wait_for(lambda: sum(self.counts[word] for word in words) >= count, PATIENCE)


def processor(server: Server) -> float:
    """Milliseconds that the server's processes have used."""
    ticks = 0
    for stat in Path("/proc").glob("[0-9]*/stat"):
        try:
            fields = stat.read_text().rpartition(")")[2].split()
        except OSError:
            continue
        if int(fields[2]) == server.process.pid:
            ticks += int(fields[11]) + int(fields[12])
    return ticks * 10


def tell(server: Server) -> str:
    """Somebody says what he listens to."""
    people = [Person(server, f"fan{number}") for number in range(LISTENERS + 1)]
    publisher, listeners = people[0], people[1:]
    time.sleep(3)
    results = [b"type='result'", b'type="result"']
    before = sum(publisher.counts[word] for word in results)
    begun, used = time.monotonic(), processor(server)
    heard = [listener.counts[b"<title>"] for listener in listeners]
    for number in range(EVENTS):
        publisher.send(PUBLISH.format(number))
        if not publisher.wait(before + number + 1 - WINDOW, *results):
            return f"only {number} events were taken"
    whole = [listener.wait(count + EVENTS, b"<title>") for listener, count in zip(listeners, heard)]
    took, used = time.monotonic() - begun, processor(server) - used
    told = sum(listener.counts[b"<title>"] - count for listener, count in zip(listeners, heard))
    lost = "" if all(whole) else f", {EVENTS * LISTENERS - told} lost"
    for person in people:
        person.leave()
    return f"{told / took:.0f} notifications/s, {used * 1000 / max(told, 1):.1f} ms of processor time for 1000{lost}"


def log_in(server: Server) -> str:
    """Somebody with many contacts logs in, and hears what those listen to who are there."""
    present = [Person(server, f"popular{number}") for number in range(1, PRESENT + 1)]
    for person in present:
        person.send(PUBLISH.format(0))
    time.sleep(5)
    times, used = [], processor(server)
    for _ in range(LOGINS):
        begun = time.monotonic()
        somebody = Person(server, "popular0")
        if not somebody.wait(PRESENT, b"<title>"):
            return f"only {somebody.counts[b'<title>']} of {PRESENT} events came in {PATIENCE} s"
        times.append(time.monotonic() - begun)
        somebody.leave()
        time.sleep(0.5)
    used = processor(server) - used
    times.sort()
    for person in present:
        person.leave()
    return f"{times[LOGINS // 2] * 1000:.0f} ms until he has heard of them, {used / LOGINS:.0f} ms of processor time"


class Star(Group):
    """The first one knows all others, and they know him."""

    def neighbours(self, number: int) -> list[int]:
        return [0] if number else list(range(1, self.count))


def befriend(server: Server) -> None:
    """What the peers read as files."""
    popular = Client(server.tls, "popular0", "desk")
    for number in range(1, CONTACTS + 1):
        contact = Client(server.tls, f"popular{number}", "desk")
        for one, other in ((popular, f"popular{number}"), (contact, "popular0")):
            ask = f"<presence to='{other}@{HOST}' type='subscribe'/><presence to='{other}@{HOST}' type='subscribed'/>"
            one.ask(f"{ask}<iq type='get' id='done{number}'><ping xmlns='urn:xmpp:ping'/></iq>", f"done{number}".encode())
        contact.close()
    popular.close()


def main() -> int:
    for name in sys.argv[1:] or SERVERS:
        by_files = name != Rookery.name
        groups = [Group("fan", LISTENERS + 1, LISTENERS), Star("popular", CONTACTS + 1, CONTACTS if by_files else 0)]
        with tempfile.TemporaryDirectory(prefix="eventing-") as folder:
            server = SERVERS[name](Path(folder) / name, groups)
            try:
                server.seed()
                server.start()
                if not by_files:
                    befriend(server)
                print(f"{server.version()}", flush=True)
                print(f"  to tell {LISTENERS} contacts: {tell(server)}", flush=True)
                print(f"  to log in with {CONTACTS} contacts, {PRESENT} of them there: {log_in(server)}", flush=True)
            except CannotStart as error:
                print(error)
            finally:
                server.close()
    return 0


if __name__ == "__main__":
    sys.exit(main())
