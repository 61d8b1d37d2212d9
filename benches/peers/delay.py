"""TCP proxy that lengthens each round trip. Unlike netem, it needs neither root nor a kernel module."""

import socket
import socketserver
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from queue import Queue
from threading import Thread

CHUNK_BYTES = 65536
MAX_QUEUED_CHUNKS = 1024


def chunks(source: socket.socket) -> Iterator[bytes]:
    with suppress(OSError):
        while chunk := source.recv(CHUNK_BYTES):
            yield chunk


def delayed_chunks(source: socket.socket, seconds: float) -> Iterator[bytes]:
    """Reads ahead, so that pipelined requests share one delay, as on a network."""
    queue: Queue[tuple[float, bytes] | None] = Queue(MAX_QUEUED_CHUNKS)

    def read() -> None:
        for chunk in chunks(source):
            queue.put((time.monotonic() + seconds, chunk))
        queue.put(None)

    Thread(target=read, daemon=True).start()
    while entry := queue.get():
        due, chunk = entry
        time.sleep(max(0, due - time.monotonic()))
        yield chunk


def forward(source: Iterator[bytes], target: socket.socket) -> None:
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for chunk in source:
            target.sendall(chunk)
        target.shutdown(socket.SHUT_WR)


class Proxy(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 128


@contextmanager
def delayed_port(port: int, seconds: float) -> Iterator[int]:
    """Yields a port on loopback that leads to `port`, with `seconds` added to each round trip."""

    class Connection(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with socket.create_connection(("127.0.0.1", port)) as upstream:
                Thread(target=forward, args=(delayed_chunks(self.request, seconds), upstream), daemon=True).start()
                forward(chunks(upstream), self.request)

    with Proxy(("127.0.0.1", 0), Connection) as proxy:
        Thread(target=proxy.serve_forever, daemon=True).start()
        try:
            yield proxy.server_address[1]
        finally:
            proxy.shutdown()
