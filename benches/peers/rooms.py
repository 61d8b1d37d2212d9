#!/usr/bin/env python3
"""Says what a room of thousands costs on Rookery, and what rooms cost that nobody uses.

`rooms.py OCCUPANTS ROOMS` (5000 and 5000 if nothing is said): so many people are in one room, which somebody else enters, and in which one
speaks; and the server starts with so many rooms that are empty. It takes about three minutes.
"""

import http.client
import json
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from urllib.parse import urlencode

from accounts import Group
from client import Client
from servers import BINARY, Rookery

#: A server takes only so many logins at once from one address.
SOURCES = ",".join(f"127.0.0.{last}" for last in range(2, 82))
#: Seconds of rest after the first has entered, and after all others have.
SETTLE = 20
#: So many rooms are entered to see what a room takes that is in use.
IN_USE = 1000
ANNOUNCES = (
    "<iq type='set' id='announce' to='{}'><query xmlns='http://jabber.org/protocol/muc#owner'><x xmlns='jabber:x:data' type='submit'>"
    "<field var='muc#roomconfig_presencebroadcast'><value>moderator</value><value>participant</value><value>visitor</value></field>"
    "</x></query></iq>")
ENTERS = "<x xmlns='http://jabber.org/protocol/muc'><history maxstanzas='0'/></x>"


class Local(http.client.HTTPConnection):
    """The way in for the server's own user."""

    def __init__(self, path: Path):
        super().__init__("localhost")
        self.path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.connect(str(self.path))

    def read(self, operation: str, **fields: str) -> dict:
        self.request("GET", f"/admin/v1/{operation}?{urlencode(fields)}")
        return self.answer(operation)

    def change(self, operation: str, **fields: str) -> dict:
        self.request("POST", f"/admin/v1/{operation}", json.dumps(fields), {"content-type": "application/json"})
        return self.answer(operation)

    def answer(self, operation: str) -> dict:
        answer = self.getresponse()
        text = answer.read()
        if answer.status != 200:
            sys.exit(f"{operation} failed: {answer.status} {text.decode()}")
        return json.loads(text)


def main() -> int:
    occupants, rooms = (int(word) for word in [*sys.argv[1:], *["5000", "5000"][len(sys.argv) - 1:]])
    group = Group("occupant", occupants, 0)
    with tempfile.TemporaryDirectory(prefix="rooms-") as folder:
        server = Rookery(Path(folder) / "rookery", [group, Group("late", 1, 0)])
        try:
            server.seed()
            server.start()
            local = Local(server.directory / "data/admin.sock")
            talk(server, local, group, occupants)
            # Nobody keeps a connection open for so long.
            local.close()
            made = make(local, rooms)
            print(f"{rooms} rooms made in {made:.1f} s", flush=True)
            local.close()
            server.stop()
            begun = time.monotonic()
            server.start()
            print(f"started with them in {time.monotonic() - begun:.1f} s, {memory(server):.0f} MiB", flush=True)
            use(server, min(rooms, IN_USE))
        finally:
            server.close()
    return 0


def talk(server: Rookery, local: Local, group: Group, size: int) -> None:
    """People are in a room, somebody else enters it, and one of them speaks."""
    bench = subprocess.Popen(
        [BINARY, "bench", "rooms", "--size", str(size), "--unannounced", *group.arguments(), *server.bench_arguments("starttls"),
         "--source", SOURCES, "--settle", str(SETTLE), "--pause", str(SETTLE), "--seconds", "10", "--json", "-"],
        stdout=subprocess.PIPE, text=True)
    while not (rooms := local.read("list_rooms")["rooms"]):
        time.sleep(0.5)
    room = rooms[0]
    time.sleep(2)
    before = memory(server)
    while len(local.read("show_room", jid=room)["occupants"]) < size:
        time.sleep(0.5)
    print(f"an occupant takes {(memory(server) - before) * 1024 / size:.1f} KiB", flush=True)
    enter(server, room, size)
    report = json.loads(bench.communicate()[0])
    latency = report["latency_ms"]
    print(f"a room of {size}: {report['per_second']:.0f} deliveries/s, {report['server_cpu_ms_per_1000']:.1f} ms per 1000, "
          f"p99 {latency['p99']:.0f} ms", flush=True)


def enter(server: Rookery, room: str, size: int) -> None:
    """Enters a room where nobody is announced, and again when everybody is."""
    owner, late = Client(server.tls, "occupant0", "desk"), Client(server.tls, "late0", "phone")
    for announced in ["not announced", "announced"]:
        begun = time.monotonic()
        answer = late.ask(f"<presence to='{room}/late'>{ENTERS}</presence>", b"<subject")
        took = time.monotonic() - begun
        print(f"to enter it, where {size} others are {announced}: {took * 1000:.0f} ms, {answer.count(b'<presence')} presences, "
              f"{len(answer) / 1024:.0f} KiB", flush=True)
        late.ask(f"<presence type='unavailable' to='{room}/late'/>", b"unavailable")
        owner.ask(ANNOUNCES.format(room), b"announce")
    owner.close()
    late.close()


def use(server: Rookery, rooms: int) -> None:
    """Somebody enters many rooms."""
    client = Client(server.tls, "occupant0", "busy")
    before = memory(server)
    for number in range(rooms):
        client.ask(f"<presence to='room{number}@conference.localhost/busy'>{ENTERS}</presence>", b"<subject")
    print(f"a room in use takes {(memory(server) - before) * 1024 / rooms:.1f} KiB with its occupant")
    client.close()


def make(local: Local, rooms: int) -> float:
    """Makes rooms, and says how long that took."""
    begun = time.monotonic()
    for number in range(rooms):
        local.change("create_room", jid=f"room{number}@conference.localhost", owner="occupant0@localhost", name=f"Room {number}")
    return time.monotonic() - begun


def memory(server: Rookery) -> float:
    """MiB in use."""
    lines = Path(f"/proc/{server.process.pid}/smaps_rollup").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith("Rss")) / 1024


if __name__ == "__main__":
    sys.exit(main())
