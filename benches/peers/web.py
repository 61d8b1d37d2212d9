#!/usr/bin/env python3
"""Says what HTTP costs: chat over WebSocket beside TCP, and a file of 100 MB there and back, beside nginx with WebDAV.

It takes about two minutes. curl is the client for the files; nothing of them is encrypted on their way.
"""

import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

from accounts import HOST, Group
from client import Client
from durable import Started, bench
from servers import Rookery, Server, free_ports

CHAT = Group("chat", 200, 0)
MEBIBYTE = 2**20
SIZE = 100 * MEBIBYTE
TIMES = 5

NGINX = """
daemon off; user root; worker_processes auto; pid @DIRECTORY@/nginx.pid; error_log stderr;
events {}
http {
    access_log off; client_max_body_size 0; client_body_temp_path @DIRECTORY@/body; sendfile on;
    server { listen 127.0.0.1:@HTTP@; root @DIRECTORY@/files; dav_methods PUT; }
}
"""


class Web(Rookery):
    """With HTTP, with TLS and without."""

    def __init__(self, directory: Path, groups: list[Group]):
        super().__init__(directory, groups)
        self.http, self.https = free_ports(2)

    def keys(self, plain: bool) -> dict[str, str]:
        return super().keys(plain) | {"listener.http.address": f"127.0.0.1:{self.http}",
                                      "listener.http.tls_address": f"127.0.0.1:{self.https}",
                                      "listener.http.url": f"http://127.0.0.1:{self.http}",
                                      "uploads.bytes_per_account": str(2**31), "uploads.bytes_per_day": str(2**31)}

    def ports(self) -> list[int]:
        return [*super().ports(), self.http, self.https]

    def bench_arguments(self, mode: str) -> list[str]:
        arguments = super().bench_arguments("tls" if mode == "websocket" else mode)
        if mode == "websocket":
            arguments[1], arguments[3] = f"127.0.0.1:{self.https}", mode
        return arguments

    def slot(self, name: str) -> tuple[str, str]:
        """Where a file is to be sent, and where it is then."""
        client = Client(self.tls, "chat0", name)
        answer = client.ask(f"<iq type='get' id='slot' to='{HOST}'><request xmlns='urn:xmpp:http:upload:0' filename='{name}' "
                            f"size='{SIZE}'/></iq>", b"</iq>").decode()
        client.close()
        put, get = re.findall(r"url=['\"]([^'\"]+)", answer)
        return put.replace("&amp;", "&"), get


class Nginx(Server):
    """What providers put files on."""

    name = "nginx"

    def __init__(self, directory: Path):
        super().__init__(directory, [])
        [self.http] = free_ports(1)
        (directory / "files").mkdir()
        (directory / "nginx.conf").write_text(NGINX.replace("@DIRECTORY@", str(directory)).replace("@HTTP@", str(self.http)))

    def launch(self, plain: bool) -> None:
        self.root.spawn("nginx", "-p", self.directory, "-c", self.directory / "nginx.conf")

    def ports(self) -> list[int]:
        return [self.http]

    def slot(self, name: str) -> tuple[str, str]:
        url = f"http://127.0.0.1:{self.http}/{name}"
        return url, url


def main() -> int:
    with tempfile.TemporaryDirectory(prefix="web-") as folder:
        file = Path(folder) / "file"
        file.write_bytes(os.urandom(MEBIBYTE) * (SIZE // MEBIBYTE))
        with Started(Web(Path(folder) / "rookery", [CHAT])) as server:
            files(server, file)
            for in_flight in ["1", "10"]:
                for mode in ["tls", "websocket"]:
                    chat(server, mode, in_flight)
        with Started(Nginx(Path(folder) / "nginx")) as server:
            files(server, file)
    return 0


def chat(server: Web, mode: str, in_flight: str) -> None:
    report = bench(server, CHAT, "chat", "--in-flight", in_flight, mode=mode)
    print(f"chat over {mode}, {in_flight} in flight: {report['server_cpu_ms_per_1000']:.2f} ms per 1000, "
          f"{report['per_second']:.0f}/s", flush=True)


def files(server: Web | Nginx, file: Path) -> None:
    """The fastest of several times each, and how much the memory grew meanwhile."""
    before = memory(server)
    sent, fetched = [], []
    for number in range(TIMES):
        put, get = server.slot(f"file{number}.bin")
        sent.append(curl("--upload-file", str(file), "--header", "Content-Type: application/octet-stream", put))
        fetched.append(curl(get))
    print(f"{server.name}, 100 MiB: sent at {SIZE / min(sent) / 1e6:.0f} MB/s, fetched at {SIZE / min(fetched) / 1e6:.0f} MB/s, "
          f"memory grew by at most {(memory(server) - before) / MEBIBYTE:.1f} MiB", flush=True)


def curl(*arguments: str) -> float:
    """How many seconds a request takes."""
    done = subprocess.run(["curl", "--silent", "--show-error", "--fail", "--output", "/dev/null", "--write-out", "%{time_total}",
                           *arguments], check=True, capture_output=True, text=True)
    return float(done.stdout)


def memory(server: Server) -> int:
    """The most bytes that its processes have had in memory."""
    own = server.process.pid
    children = Path(f"/proc/{own}/task/{own}/children").read_text().split()
    peaks = [re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{each}/status").read_text()) for each in [own, *children]]
    return sum(int(peak[1]) * 1024 for peak in peaks if peak)


if __name__ == "__main__":
    sys.exit(main())
