#!/usr/bin/env python3
"""Measures what the server adds to a backend's answer, and what a dead backend does to chat.

Three nodes on PostgreSQL. Prints the medians of interleaved repeats. Builds nothing. README.md describes the method.
"""

import argparse
import json
import multiprocessing
import socket
import ssl
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path.append(str(ROOT / "tests"))

from pykit.client import Client  # noqa: E402
from pykit.postgres import Postgres  # noqa: E402
from pykit.rookery import Cluster, Rookery  # noqa: E402
from pykit.server import PASSWORD  # noqa: E402

QUERY = "<query xmlns='urn:example:alive'/>"
DEAD_QUERY = "<iq type='set' id='dead'><query xmlns='urn:example:dead'/></iq>"
ROOM = "hall@conference.localhost"
#: Clients that keep their limit of open requests at the dead backend.
WAITING_CLIENTS = 100
#: Messages in flight for the rate.
WINDOW = 50

SETTINGS = """
auth.iterations = 4096
[webhooks]
secret = "whsec_dHdlbnR5LWZvdXIgYnl0ZXMsIG9yIG1vcmU="
requests = {{ url = "http://127.0.0.1:{port}", namespaces = ["urn:example:alive"], timeout_milliseconds = 3000 }}
[[host]]
name = "localhost"
"""


class Backend(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        event = json.loads(self.rfile.read(int(self.headers["content-length"])))["events"][0]
        body = json.dumps({"replies": [{"id": event["id"], "xml": QUERY}]})
        self.wfile.write(f"HTTP/1.1 200 OK\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())


def median_ms(action: Callable[[], object], count: int) -> float:
    times = []
    for _ in range(count):
        start = time.perf_counter()
        action()
        times.append(time.perf_counter() - start)
    return 1000 * statistics.median(times)


def requests(user: Client, port: int) -> dict[str, float]:
    direct, body = HTTPConnection("127.0.0.1", port), json.dumps({"events": [{"id": "1"}]}).encode()

    def post() -> None:
        direct.request("POST", "/", body)
        direct.getresponse().read()

    def ask(to: str) -> None:
        assert b"'result'" in user.ask(f"<iq type='get' id='q' to='{to}'>{QUERY}</iq>", b"</iq>")

    figures = {"the backend alone, p50 ms": median_ms(post, 1000)}
    figures["request to the own account, p50 ms"] = median_ms(lambda: ask(user.jid), 1000)
    figures["request to a room, p50 ms"] = median_ms(lambda: ask(ROOM), 1000)
    direct.close()
    return figures


def chat(sender: Client, recipient: Client, label: str) -> dict[str, float]:
    def send(count: int) -> None:
        bodies = ["text"] * (count - 1) + ["last"]
        sender.send("".join(f"<message to='{recipient.jid}' type='chat'><body>{it}</body></message>" for it in bodies))
        recipient.ask("", b"<body>last")

    return {
        f"chat {label}, p50 ms": median_ms(lambda: send(1), 300),
        f"chat {label}, messages/s": WINDOW * 1000 / median_ms(lambda: send(WINDOW), 40),
    }


def measure(binary: Path, repeats: int, stack: ExitStack) -> dict[str, list[float]]:
    backend = ThreadingHTTPServer(("127.0.0.1", 0), Backend)
    process = multiprocessing.get_context("fork").Process(target=backend.serve_forever, daemon=True)
    process.start()
    # It accepts connections, and never answers.
    dead = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=4096))
    settings, store = SETTINGS.format(port=backend.server_port), stack.enter_context(Postgres()).rookery_settings()
    cluster = stack.enter_context(Cluster([Rookery(config=settings, binary=binary) for _ in range(3)], store))
    cluster.wait_for_voters()
    url = f"http://127.0.0.1:{dead.getsockname()[1]}"
    cluster.nodes[0].ctl("host", "webhook", "localhost", url, "--events", "host", "--namespaces", "urn:example:dead")
    jids = [f"user{it}@localhost" for it in range(3 + WAITING_CLIENTS)]
    cluster.nodes[0].add_accounts(jids)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
    ports = [it.ports["c2s_tls"] for it in cluster.nodes]
    user, sender, recipient, *waiting = (
        Client(ports[number % 3], jid, tls).log_in(PASSWORD) for number, jid in enumerate(jids)
    )
    user.join(ROOM, "user")
    recipient.send("<presence/>")
    recipient.ping()
    results = defaultdict(list)
    for _ in range(repeats):
        figures = requests(user, backend.server_port) | chat(sender, recipient, "without requests")
        # 16 requests keep a client waiting for two timeouts, which outlast the measurement.
        for client in (sender, *waiting):
            client.send(DEAD_QUERY * 16)
        time.sleep(0.5)
        figures |= chat(sender, recipient, "with a dead backend")
        for client in (sender, *waiting):
            for _ in range(16):
                client.receive("iq", "resource-constraint")
        for name, value in figures.items():
            results[name].append(value)
    return results


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, default=ROOT / "target/release/rookery")
    parser.add_argument("--repeats", type=int, default=5)
    arguments = parser.parse_args()
    with ExitStack() as stack:
        for name, values in measure(arguments.binary, arguments.repeats, stack).items():
            print(f"{name}: {statistics.median(values):.2f} ({min(values):.2f} to {max(values):.2f})")


if __name__ == "__main__":
    main()
