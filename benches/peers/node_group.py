"""A cluster of any size on Redis, with archives, whose nodes can be signalled and observed one by one."""

import os
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from accounts import Group
from nodes import ArchivingCluster
from servers import BINARY, EXAMPLE, free_ports, listens, until


class NodeGroup(ArchivingCluster):
    def __init__(self, directory: Path, count: int, settings: dict[str, str]):
        super().__init__(directory, [])
        ports = free_ports(3 * count)
        self.clients, self.peers, self.ops = ports[0::3], ports[1::3], ports[2::3]
        self.settings = settings
        self.nodes: list[subprocess.Popen[bytes]] = []
        self.children: list[subprocess.Popen[bytes]] = []

    def node(self, number: int, plain: bool = False) -> dict[str, str]:
        return super().node(number, plain) | {"listener.ops.address": f"127.0.0.1:{self.ops[number]}"} | self.settings

    def add_node(self, group_id: int | None) -> None:
        number = len(self.nodes)
        command = [str(BINARY), "--config", str(EXAMPLE), "serve"]
        with (self.directory / f"node-{number}.log").open("wb") as log:
            environment = os.environ | self.variables(number)
            self.nodes.append(subprocess.Popen(command, env=environment, stdout=log, stderr=log, group=group_id))
        until(f"node {number}", lambda: listens(self.clients[number]))

    def add_accounts(self, count: int) -> None:
        """Creates user0, user1 and so on."""
        self.import_accounts([Group("user", count, 0)])

    def spawn(self, *command: str) -> subprocess.Popen[bytes]:
        """Starts a process that ends with the cluster."""
        self.children.append(subprocess.Popen(command, cwd=self.directory, stdout=subprocess.PIPE))
        return self.children[-1]

    def chat(self, nodes: Iterable[int], users: range, options: str) -> subprocess.Popen[bytes]:
        """Starts the generator with stream management. The users connect to the nodes in turn."""
        first, *others = (f"127.0.0.1:{self.clients[it]}" for it in nodes)
        options += f" --server {first} --first {users.start} --users {len(users)}"
        options += f" --nodes {','.join(others)}" if others else ""
        return self.spawn(str(BINARY), *f"bench chat --insecure --stream-management --json - {options}".split())

    def metric(self, node: int, name: str) -> float:
        """The sum of a metric's series."""
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://127.0.0.1:{self.ops[node]}/metrics") as response:
            lines = response.read().decode().splitlines()
        return sum(float(it.split()[-1]) for it in lines if it.startswith((name + " ", name + "{")))


@contextmanager
def running_nodes(count: int, settings: dict[str, str], first_group_id: int | None = None) -> Iterator[NodeGroup]:
    """The first node is the leader. With `first_group_id`, each node runs in a Unix group of its own."""
    with tempfile.TemporaryDirectory(prefix="nodes-") as folder:
        group = NodeGroup(Path(folder) / "nodes", count, settings)
        try:
            group.start_store()
            for number in range(count):
                group.add_node(first_group_id and first_group_id + number)
            until("voters", lambda: group.metric(0, 'rookery_raft_members{role="voter"}') == min(count, 5))
            yield group
        finally:
            for process in [*reversed(group.children), *group.nodes]:
                process.kill()
                process.wait()
            group.close()
