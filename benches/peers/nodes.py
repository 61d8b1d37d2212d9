"""Three nodes of Rookery that are one server, with the Redis that they share, as the other servers are started."""

import os
import subprocess
import time
from pathlib import Path

from servers import BINARY, EXAMPLE, Rookery, free_ports, listens

NODES = 3


class Cluster(Rookery):
    """Three nodes under one process, which is measured together with their Redis."""

    name = "rookery-nodes"
    counts_redis = True

    def __init__(self, directory, groups):
        super().__init__(directory, groups)
        self.redis: subprocess.Popen | None = None
        [self.store] = free_ports(1)
        self.clients = free_ports(NODES)
        self.peers = free_ports(NODES)

    def ports(self) -> list[int]:
        return self.clients

    def keys(self, plain: bool) -> dict[str, str]:
        return self.node(0, plain)

    def node(self, number: int, plain: bool = False) -> dict[str, str]:
        """What is changed in the shipped configuration on one of them."""
        return {
            **super().keys(plain),
            "data_dir": str(self.directory / f"node-{number}"),
            "listener.c2s.address": f"127.0.0.1:{self.clients[number]}",
            "listener.c2s_tls.address": "127.0.0.1:0",
            "store.kind": "redis",
            "store.redis.urls": f"redis://127.0.0.1:{self.store}",
            "store.redis.durability": "reply",
            "cluster.listen": f"127.0.0.1:{self.peers[number]}",
            "cluster.peers": ",".join(f"127.0.0.1:{port}" for port in self.peers),
        }

    def variables(self, number: int, plain: bool = False) -> dict[str, str]:
        """What the environment of a node says."""
        return {f"ROOKERY_{key.upper().replace('.', '_')}": value for key, value in self.node(number, plain).items()}

    def command(self, plain: bool) -> list[str]:
        nodes = []
        for number in range(NODES):
            variables = [f"{name}={value}" for name, value in self.variables(number, plain).items()]
            nodes.append(" ".join(["env", *variables, str(BINARY), "--config", str(EXAMPLE), "serve", "&"]))
        return ["sh", "-c", " ".join([*nodes, "wait"])]

    def seed(self) -> None:
        self.redis = subprocess.Popen(["redis-server", "--port", str(self.store), "--save", ""], cwd=self.directory,
                                      stdout=subprocess.DEVNULL)
        super().seed()

    def stop(self) -> None:
        super().stop()
        # The nodes take a moment longer than the shell that started them.
        while any(map(listens, self.peers)):
            time.sleep(0.1)

    def ask(self, number: int, *command: str) -> str:
        """What a node answers to a command for operators."""
        done = subprocess.run([BINARY, "--config", EXAMPLE, *command], env=os.environ | self.variables(number), check=True,
                              capture_output=True, text=True)
        return done.stdout

    def signal(self, number: int, signal: int) -> None:
        """Sends a signal to one node. The nodes are the shell's children, in order."""
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        os.kill(int(children[number]), signal)

    def has_sessions(self, count: int) -> bool:
        """Whether so many are on one of the nodes."""
        return str(count) in self.ask(1, "node", "list").split()

    def close(self) -> None:
        self.stop()
        if self.redis is not None:
            self.redis.terminate()
            self.redis.wait()
            self.redis = None

    def bench_arguments(self, mode: str) -> list[str]:
        """Neighbours are on different nodes."""
        first, *others = (f"127.0.0.1:{port}" for port in self.clients)
        arguments = super().bench_arguments(mode)
        arguments[1] = first
        return [*arguments, "--nodes", ",".join(others), *(["--pid", str(self.redis.pid)] if self.counts_redis else [])]


class ArchivingCluster(Cluster):
    """As shipped: with archives."""

    name = "rookery-nodes-mam"
    archives = True


class ArchivingNodes(ArchivingCluster):
    """The same, measured without Redis."""

    name = "rookery-nodes-only"
    counts_redis = False
