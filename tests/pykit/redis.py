"""Redis, with replicas on request."""

import socket
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path

from pykit.processes import TIMEOUT, wait_for
from pykit.programs import redis_server
from pykit.server import Server


class Redis(Server):
    """Saves nothing, unless `settings` has `appendonly`."""

    def __init__(self, parent: Path | None = None, settings: Mapping[str, object] = {}):
        super().__init__(parent)
        self.port = self.ports["redis"]
        #: Configuration directives for the next start.
        self.settings = {"bind": "127.0.0.1", "port": self.port, "save": '""', **settings}
        self.replicas: list[Redis] = []

    def command_line(self) -> list[str | Path]:
        return [redis_server(), self.write("redis.conf", "".join(f"{k} {v}\n" for k, v in self.settings.items()))]

    def is_ready(self) -> bool:
        try:
            return self.ctl("PING") == "+PONG"
        except OSError:
            return False

    def ctl(self, command: str) -> str:
        """Sends an inline command, and returns the first line of the reply, such as `+OK` or `:1`."""
        with socket.create_connection(("127.0.0.1", self.port), TIMEOUT) as connection, connection.makefile() as reply:
            connection.sendall(f"{command}\r\n".encode())
            return reply.readline().strip()

    def add_replica(self, settings: Mapping[str, object] = {}) -> "Redis":
        """Starts a replica that closes with this server, and waits until it is in sync."""
        replica = Redis(self.directory, {"replicaof": f"127.0.0.1 {self.port}", **settings})
        self.replicas.append(replica)
        replica.start()
        count = len(self.replicas)
        wait_for(lambda: self.ctl(f"WAIT {count} 100") == f":{count}", "the replica", self.start_timeout)
        return replica

    def rookery_settings(self) -> Mapping[str, object]:
        """Selects this server as Rookery's store. With replicas, writes wait for them."""
        replicated = "wait" if self.settings.get("appendfsync") == "always" else "waitmemory"
        url, durability = f"redis://127.0.0.1:{self.port}", replicated if self.replicas else "reply"
        return {"store.kind": "redis", "store.redis.urls": url, "store.redis.durability": durability}

    def close(self) -> None:
        with ExitStack() as stack:
            for close in (super().close, *(replica.close for replica in self.replicas)):
                stack.callback(close)
