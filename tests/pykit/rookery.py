"""Rookery, as one node or as a cluster."""

import json
from collections.abc import Collection, Iterable, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Generic, Self, TypeVar

from pykit import programs
from pykit.processes import wait_for
from pykit.server import PASSWORD, Server

DEFAULT_PORTS = {"c2s": 5222, "c2s_tls": 5223, "component": 5347, "http": 5280, "relay": 7777, "ops": 9091}
LOCALHOST = '[[host]]\nname = "localhost"\n'
MAX_VOTERS = 5


class Rookery(Server):
    def __init__(
        self,
        parent: Path | None = None,
        config: str = LOCALHOST,
        listeners: Collection[str] | None = ("c2s", "c2s_tls"),
        binary: Path | None = None,
    ):
        """`config` is the TOML file. `listeners` and `ops` get free ports, and the other listeners are off.

        With `listeners=None`, the file's addresses apply, and `ports` has the defaults.
        """
        super().__init__(parent)
        self.binary = (binary or programs.rookery()).absolute()
        self.config = Path(self.write("rookery.toml", config))
        self.data = self.directory / "data"
        #: The CA of the development certificate, which the server creates if `[tls]` names no other.
        self.development_ca = self.data / "tls/ca.pem"
        self.override({"data_dir": self.data})
        if listeners is None:
            self.ports |= DEFAULT_PORTS
        else:
            for name in DEFAULT_PORTS:
                self.override({f"listener.{name}.address": self.address(name) if name in (*listeners, "ops") else []})

    def address(self, listener: str) -> str:
        return f"127.0.0.1:{self.ports[listener]}"

    def override(self, settings: Mapping[str, object]) -> None:
        """Overrides keys of the file, such as `archive.enabled`, for the next start and for commands."""
        for key, value in settings.items():
            items = value if isinstance(value, list) else [value]
            text = ",".join(json.dumps(it) if isinstance(it, bool) else str(it) for it in items)
            self.environment[f"ROOKERY_{key.upper().replace('.', '_')}"] = text

    def command_line(self, *arguments: str | Path) -> list[str | Path]:
        return [self.binary, "--config", self.config, *(arguments or ["serve"])]

    def is_ready(self) -> bool:
        try:
            return self.request("ops", "GET", "/readyz").status == 200
        except OSError:
            return False

    def ctl(self, *arguments: str | Path, stdin: str = "") -> str:
        """Runs a subcommand that must succeed. For one that may fail, pass `command_line(…)` to `attempt`."""
        return self.run(*self.command_line(*arguments), stdin=stdin)

    def add_accounts(self, jids: Iterable[str], password: str = PASSWORD) -> None:
        if lines := "".join(f"{jid} {password}\n" for jid in jids):
            self.ctl("user", "import", "-", stdin=lines)

    def token(self, role: str) -> str:
        """Creates a token for the administration API, named after its role."""
        return str(json.loads(self.ctl("--output", "json", "token", "create", role, "--role", role))["token"])

    def metrics(self) -> str:
        response = self.request("ops", "GET", "/metrics")
        assert response.status == 200, response
        return response.body.decode()

    def metric(self, name: str, **labels: str) -> float:
        """The sum of a metric's series that have these labels."""
        series = (line.rpartition(" ") for line in self.metrics().splitlines())
        return sum(
            float(value)
            for key, _, value in series
            if key.partition("{")[0] == name and all(f'{label}="{text}"' in key for label, text in labels.items())
        )


Node = TypeVar("Node", bound=Rookery)


class Cluster(Generic[Node]):
    """Nodes that share a store. The first is the seed. `with` starts and closes the nodes, but not the store."""

    def __init__(self, nodes: Iterable[Node], store: Mapping[str, object]):
        """`store` comes from `rookery_settings` of a `Postgres` or a `Redis`."""
        self.nodes = list(nodes)
        for node in self.nodes:
            node.override(store)
            node.override(
                {"cluster.listen": node.address("cluster"), "cluster.peers": self.nodes[0].address("cluster")}
            )

    def start(self) -> None:
        """Starts the nodes that do not run, and waits until all are ready."""
        for node in self.nodes:
            if not node.is_running():
                # New nodes join in turn. A restarted node may need the others for a quorum.
                node.start(wait=not node.log.exists())
        for node in self.nodes:
            node.wait_ready(node.is_ready, node.start_timeout)

    def wait_for_voters(self) -> None:
        """Waits until the cluster has all its voters, and so tolerates the loss of a node."""
        voters = min(len(self.nodes), MAX_VOTERS)
        wait_for(lambda: f"{voters} of {voters} answer;" in self.nodes[0].ctl("raft", "status"), f"{voters} voters")

    def close(self) -> None:
        with ExitStack() as stack:
            for node in self.nodes:
                stack.callback(node.close)

    def __enter__(self) -> Self:
        with ExitStack() as on_failure:
            on_failure.callback(self.close)
            self.start()
            on_failure.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
