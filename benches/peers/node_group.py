"""A cluster of any size on Redis, with archives, whose nodes can be signalled and observed one by one."""

import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from accounts import Group
from nodes import ArchivingCluster
from servers import BINARY, listens, until


class NodeGroup(ArchivingCluster):
    def __init__(self, directory: Path, count: int, settings: dict[str, str]):
        super().__init__(directory, [], count)
        self.settings = settings
        self.children: list[subprocess.Popen[bytes]] = []

    def node(self, number: int, plain: bool = False) -> dict[str, str]:
        return super().node(number, plain) | {"listener.ops.address": self.nodes[number].address("ops")} | self.settings

    def start_node(self, number: int, group_id: int | None) -> None:
        # A session of its own would give the node a share of the CPUs that busy processes cannot take.
        self.nodes[number].spawn_options = {"process_group": 0, "group": group_id}
        self.nodes[number].start(wait=False)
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


@contextmanager
def running_nodes(count: int, settings: dict[str, str], first_group_id: int | None = None) -> Iterator[NodeGroup]:
    """The first node is the leader. With `first_group_id`, each node runs in a Unix group of its own."""
    with tempfile.TemporaryDirectory(prefix="nodes-") as folder:
        group = NodeGroup(Path(folder) / "nodes", count, settings)
        try:
            group.start_store()
            group.configure(False)
            for number in range(count):
                group.start_node(number, first_group_id and first_group_id + number)
            until("voters", lambda: group.nodes[0].metric("rookery_raft_members", role="voter") == min(count, 5))
            yield group
        finally:
            for process in reversed(group.children):
                process.kill()
                process.wait()
            for node in group.nodes:
                node.kill()
            group.close()
