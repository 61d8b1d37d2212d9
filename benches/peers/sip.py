#!/usr/bin/env python3
"""Measures the SIP gateway, with SIPp as the proxy.

Prints messages per second and the server's CPU time per message in each direction, and the server's memory for presence
subscriptions in each direction. Each measurement starts a fresh server. It takes a few minutes.
"""

import argparse
import os
import re
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from accounts import HOST, Group
from client import Client
from servers import EXAMPLE, Rookery, free_ports

SIP_DOMAIN = "sip.example"
TEXT = "x" * 60
TIMEOUT = 120
#: Pairs of users that chat. Each has one message in flight to SIP, because the gateway keeps a recipient's order.
PAIRS = 50
#: Messages that an XMPP user sends before it waits for the acknowledgement (XEP-0198).
BATCH = 20
CONTACTS_PER_USER = 100
SUBSCRIBES_PER_SECOND = 500

SETTINGS = """
[sip]
address = ["127.0.0.1:{gateway.sip_port}"]
requests_per_second = 0
subscription_seconds = 3600
[[sip.domain]]
name = "{domain}"
proxy = "127.0.0.1:{gateway.proxy_port}"
transport = "{gateway.transport}"
"""

# SIPp's scenarios. [field0] is the number of a SIP user, and [field1] that of an XMPP user.
VIA = "Via: SIP/2.0/[transport] [local_ip]:[local_port];branch=[branch]\nMax-Forwards: 70\nCall-ID: [call_id]"
USERS = f"From: <sip:romeo[field0]@{SIP_DOMAIN}>;tag=[call_number]\nTo: <sip:user[field1]@{HOST}>"
CONTACT = "Contact: <sip:[local_ip]:[local_port]>"
RESPONSE = "SIP/2.0 200 OK\n[last_Via:]\n[last_From:]\n[last_To:];tag=[call_number]\n[last_Call-ID:]\n[last_CSeq:]"

SEND_MESSAGES = f"""<send retrans="500"><![CDATA[
MESSAGE sip:user[field1]@{HOST} SIP/2.0
{VIA}
{USERS}
CSeq: 1 MESSAGE
Content-Type: text/plain
Content-Length: [len]

{TEXT}]]></send>
<recv response="200"/>"""

ACCEPT_MESSAGES = f"""<recv request="MESSAGE"/>
<send><![CDATA[
{RESPONSE}
Content-Length: 0

]]></send>"""

# During the pause, the option -aa answers the NOTIFY requests.
SEND_SUBSCRIPTIONS = f"""<send retrans="500"><![CDATA[
SUBSCRIBE sip:user[field1]@{HOST} SIP/2.0
{VIA}
{USERS}
CSeq: 1 SUBSCRIBE
{CONTACT}
Event: presence
Expires: 3600
Content-Length: 0

]]></send>
<recv response="200"/>
<pause milliseconds="3600000"/>"""

ACCEPT_SUBSCRIPTIONS = f"""<recv request="SUBSCRIBE" rrs="true"><action>
<ereg regexp=".*" search_in="hdr" header="From:" assign_to="watcher"/>
<ereg regexp="sip:[^>]*" search_in="hdr" header="To:" assign_to="user"/>
</action></recv>
<send><![CDATA[
{RESPONSE}
{CONTACT}
Expires: 3600
Content-Length: 0

]]></send>
<send retrans="500"><![CDATA[
NOTIFY [next_url] SIP/2.0
{VIA}
From: <[$user]>;tag=[call_number]
To:[$watcher]
CSeq: 1 NOTIFY
{CONTACT}
Event: presence
Subscription-State: active;expires=3600
Content-Type: application/pidf+xml
Content-Length: [len]

<presence xmlns="urn:ietf:params:xml:ns:pidf" entity="[$user]">
<tuple id="phone"><status><basic>open</basic></status></tuple></presence>]]></send>
<recv response="200"/>"""


class Gateway(Rookery):
    """The shipped configuration without archives, and with one SIP domain."""

    def __init__(self, directory: Path, users: int, transport: str):
        super().__init__(directory, [Group("user", users, 0)])
        self.transport = transport
        self.sip_port, self.proxy_port = free_ports(2)
        self.config = directory / "rookery.toml"
        without_sip = re.sub(r"(?m)^\[sip\]\n(?:(?!\[).*\n)*", "", EXAMPLE.read_text())
        self.config.write_text(without_sip + SETTINGS.format(gateway=self, domain=SIP_DOMAIN))

    def keys(self, plain: bool) -> dict[str, str]:
        return super().keys(plain) | {"listener.ops.address": self.nodes[0].address("ops")}

    def ports(self) -> list[int]:
        return [*super().ports(), self.sip_port, self.nodes[0].ports["ops"]]

    def read_proc(self, name: str) -> str:
        assert self.process
        return Path(f"/proc/{self.process.pid}/{name}").read_text()

    def cpu_seconds(self) -> float:
        fields = self.read_proc("stat").rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def resident_bytes(self) -> int:
        return int(self.read_proc("statm").split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def wait_for_successes(self, direction: str, method: str, count: int) -> None:
        def is_reached() -> bool:
            labels = {"direction": direction, "method": method, "status": "2xx"}
            return self.nodes[0].metric("rookery_sip_requests_total", **labels) >= count

        wait_until(is_reached, f"{count} successful {method} requests")


def wait_until(condition: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.1)


@contextmanager
def running_gateway(users: int, transport: str) -> Iterator[tuple[Gateway, list[Client]]]:
    """A fresh server, and its users, who are online."""
    with tempfile.TemporaryDirectory(prefix="sip-") as directory:
        gateway = Gateway(Path(directory) / "server", users, transport)
        try:
            gateway.seed()
            gateway.start()
            clients = [Client(gateway.tls, f"user{number}", "bench") for number in range(users)]
            for client in clients:
                client.socket.settimeout(TIMEOUT)
                client.ask("<iq type='get' id='roster'><query xmlns='jabber:iq:roster'/></iq><presence/>", b"<presence")
            yield gateway, clients
        finally:
            gateway.stop()


@contextmanager
def running_sipp(gateway: Gateway, steps: str, contacts: int, *options: str) -> Iterator[None]:
    """Plays a scenario. Its calls go round the XMPP users, each of whom has `contacts` SIP users."""
    users = range(gateway.groups[0].count)
    pairs = "".join(f"{contact * len(users) + user};{user}\n" for contact in range(contacts) for user in users)
    (gateway.directory / "users.csv").write_text("SEQUENTIAL\n" + pairs)
    (gateway.directory / "scenario.xml").write_text(f'<?xml version="1.0"?>\n<scenario>\n{steps}\n</scenario>\n')
    command = ["sipp", f"127.0.0.1:{gateway.sip_port}", "-sf", "scenario.xml", "-inf", "users.csv", "-nostdin"]
    command += ["-i", "127.0.0.1", "-bind_local", "-ci", "127.0.0.1", "-p", str(gateway.proxy_port)]
    command += ["-t", f"{gateway.transport[0]}1", "-buff_size", str(4 << 20), *options]
    sockets = Path("/proc/net") / gateway.transport
    log = gateway.directory / "sipp.log"
    with (
        log.open("w") as errors,
        subprocess.Popen(command, cwd=gateway.directory, stdout=subprocess.DEVNULL, stderr=errors) as sipp,
    ):
        try:
            if steps.startswith("<recv"):
                wait_until(lambda: f"0100007F:{gateway.proxy_port:04X} " in sockets.read_text(), "SIPp's listener")
            yield
        except TimeoutError as error:
            error.add_note(f"SIPp's errors: {log.read_text()}")
            raise
        finally:
            sipp.kill()


def receive(client: Client, marker: bytes, count: int) -> None:
    """Reads until `marker` has occurred `count` times."""
    rest = b""
    while count > 0:
        data = client.read_bytes()
        count -= (rest + data).count(marker)
        rest = (rest + data)[1 - len(marker) :]


@contextmanager
def timed(gateway: Gateway, title: str, messages: int) -> Iterator[None]:
    started, cpu_before = time.monotonic(), gateway.cpu_seconds()
    yield
    rate, cpu = messages / (time.monotonic() - started), (gateway.cpu_seconds() - cpu_before) / messages
    print(f"{title}, {gateway.transport}: {rate:.0f} messages/s, {cpu * 1e6:.0f} µs of CPU time each", flush=True)


def messages_from_sip(per_user: int, transport: str) -> None:
    total = per_user * PAIRS
    options = ["-m", str(total), "-l", str(PAIRS), "-r", "1000000"]
    with (
        running_gateway(PAIRS, transport) as (gateway, clients),
        ThreadPoolExecutor(PAIRS) as threads,
        running_sipp(gateway, SEND_MESSAGES, 1, *options),
        timed(gateway, "SIP to XMPP", total),
    ):
        list(threads.map(lambda client: receive(client, b"</message>", per_user), clients))


def messages_to_sip(per_user: int, transport: str) -> None:
    def send(number: int, client: Client) -> None:
        message = f"<message to='romeo{number}@{SIP_DOMAIN}' type='chat'><body>{TEXT}</body></message>"
        for sent in range(0, per_user, BATCH):
            # The server acknowledges a message once the SIP side has answered it.
            acknowledged = min(sent + BATCH, per_user)
            client.socket.sendall((message * (acknowledged - sent) + "<r xmlns='urn:xmpp:sm:3'/>").encode())
            receive(client, f"h='{acknowledged}'".encode(), 1)

    with (
        running_gateway(PAIRS, transport) as (gateway, clients),
        ThreadPoolExecutor(PAIRS) as threads,
        running_sipp(gateway, ACCEPT_MESSAGES, 1),
    ):
        for client in clients:
            client.ask("<enable xmlns='urn:xmpp:sm:3'/>", b"<enabled")
        with timed(gateway, "XMPP to SIP", per_user * PAIRS):
            list(threads.map(send, range(PAIRS), clients))
            gateway.wait_for_successes("out", "MESSAGE", per_user * PAIRS)


def presence_to_contacts(kind: str, user: int, users: int) -> bytes:
    contacts = range(user, users * CONTACTS_PER_USER, users)
    return "".join(f"<presence to='romeo{it}@{SIP_DOMAIN}' type='{kind}'/>" for it in contacts).encode()


def report_memory(gateway: Gateway, direction: str, count: int, before: int, settle_seconds: float) -> None:
    """Prints the growth of the resident memory. It includes the roster item of each subscription."""
    time.sleep(settle_seconds)
    growth = gateway.resident_bytes() - before
    active = gateway.nodes[0].metric("rookery_sip_subscriptions", direction=direction)
    if active != count:
        raise RuntimeError(f"the server has {active:.0f} of {count} subscriptions")
    title = {"in": "SIP users to XMPP users", "out": "XMPP users to SIP users"}[direction]
    print(f"{count} subscriptions of {title}: {growth / 2**20:.1f} MiB, {growth / count:.0f} bytes each", flush=True)


def subscriptions_from_sip(users: int, settle_seconds: float) -> None:
    total = users * CONTACTS_PER_USER
    options = ["-aa", "-m", str(total), "-l", str(total), "-r", str(SUBSCRIBES_PER_SECOND)]
    with running_gateway(users, "udp") as (gateway, clients):
        before = gateway.resident_bytes()
        with running_sipp(gateway, SEND_SUBSCRIPTIONS, CONTACTS_PER_USER, *options):
            # Each watcher gets one NOTIFY while it is pending, and at least one after the approval.
            gateway.wait_for_successes("out", "NOTIFY", total)
            for number, client in enumerate(clients):
                receive(client, b"type='subscribe'", CONTACTS_PER_USER)
                client.socket.sendall(presence_to_contacts("subscribed", number, users))
                receive(client, b"subscription='from'", CONTACTS_PER_USER)
            gateway.wait_for_successes("out", "NOTIFY", 2 * total)
            report_memory(gateway, "in", total, before, settle_seconds)


def subscriptions_to_sip(users: int, settle_seconds: float) -> None:
    with running_gateway(users, "udp") as (gateway, clients), running_sipp(gateway, ACCEPT_SUBSCRIPTIONS, 1):
        before = gateway.resident_bytes()
        for number, client in enumerate(clients):
            client.socket.sendall(presence_to_contacts("subscribe", number, users))
            receive(client, f"@{SIP_DOMAIN}/phone".encode(), CONTACTS_PER_USER)
        report_memory(gateway, "out", users * CONTACTS_PER_USER, before, settle_seconds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--messages", type=int, default=50_000, help="per direction and transport")
    parser.add_argument("--subscriptions", type=int, default=10_000, help="per direction")
    settle_help = "seconds before the memory is read; SIP transactions are kept for 32"
    parser.add_argument("--settle", type=float, default=35, help=settle_help)
    arguments = parser.parse_args()
    per_user, users = max(arguments.messages // PAIRS, 1), max(arguments.subscriptions // CONTACTS_PER_USER, 1)
    for transport in ("udp", "tcp"):
        messages_from_sip(per_user, transport)
        messages_to_sip(per_user, transport)
    subscriptions_from_sip(users, arguments.settle)
    subscriptions_to_sip(users, arguments.settle)


if __name__ == "__main__":
    main()
