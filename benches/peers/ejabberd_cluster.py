"""Three clustered ejabberd nodes, with their persistent data in PostgreSQL and their sessions in Mnesia."""

import base64
import json
import secrets
from pathlib import Path

import kit
from accounts import HOST, ITERATIONS, scram_secrets
from nodes import NODES
from servers import ArchivingEjabberd, free_ports, until
from stores import Postgres


def sql_options(postgres: Postgres, database: str) -> str:
    options = {**postgres.ejabberd_settings(), "sql_database": database}
    return "".join(f"{key}: {json.dumps(value)}\n" for key, value in options.items())


class EjabberdCluster(ArchivingEjabberd):
    """Runs the nodes under one shell, in a database named after its directory. It can be started only once."""

    def __init__(self, directory: Path, postgres: Postgres, nodes: int = NODES):
        super().__init__(directory, [], nodes)
        self.postgres = postgres
        self.starttls = self.ports()[0]
        (self.distribution_port,) = free_ports(1)
        self.cookie = secrets.token_hex()
        postgres.create(directory.name)

    def seed(self) -> None:
        keys = ", ".join(f"'{base64.b64encode(it).decode()}'" for it in scram_secrets())
        accounts = [(group, number) for group in self.groups for number in range(group.count)]
        users = ",".join(f"('{group.prefix}{number}', {keys}, {ITERATIONS})" for group, number in accounts)
        items = ",".join(
            f"('{group.prefix}{number}', '{group.prefix}{other}@{HOST}', '', 'B', 'N', '', 'N', '', 'item')"
            for group, number in accounts
            for other in group.neighbours(number)
        )
        statements = [
            "BEGIN",
            (kit.ejabberd.SCHEMAS / "pg.sql").read_text(),
            f"INSERT INTO users (username, salt, password, serverkey, iterationcount) VALUES {users}",
            f"INSERT INTO rosterusers VALUES {items}" if items else "",
            "COMMIT",
        ]
        self.postgres.sql(self.directory.name, ";\n".join(statements))

    def ports(self) -> list[int]:
        return [node.ports["c2s"] for node in self.nodes]

    def configuration(self, number: int, **words: object) -> str:
        ports = self.nodes[number].ports
        text = super().configuration(number, starttls=ports["c2s"], tls=ports["c2s_tls"])
        return f"{text}default_db: sql\nauth_method: sql\n{sql_options(self.postgres, self.directory.name)}"

    def configure(self, plain: bool) -> None:
        super().configure(plain)
        for number, node in enumerate(self.nodes):
            # With one port and an address for each node, Erlang needs no port mapper daemon.
            flags = ["-name", f"ejabberd@127.0.0.{number + 1}", "-setcookie", self.cookie, *kit.ejabberd.NO_BUSY_WAIT]
            flags += ["-start_epmd", "false", "-erl_epmd_port", str(self.distribution_port)]
            node.flags = [*self.flags, *flags, "-kernel", "inet_dist_use_interface", f"{{127,0,0,{number + 1}}}"]
            # The nodes boot together, but join in turn.
            previous_is_ready = f'filelib:is_file("{self.nodes[number - 1].directory}/ready")'
            join = [
                f"(fun Wait() -> {previous_is_ready} orelse (timer:sleep(100) == ok andalso Wait()) end)()",
                "ok = ejabberd_cluster:join('ejabberd@127.0.0.1')",
                f"{number + 1} = length(ejabberd_cluster:get_nodes())",
            ]
            node.on_start = join if number else []

    def start(self, plain: bool = False) -> None:
        super().start(plain)
        until("the ejabberd nodes to join", self.nodes[-1].is_ready, seconds=120)

    def bench_arguments(self, mode: str) -> list[str]:
        return [*super().bench_arguments(mode), "--nodes", ",".join(f"127.0.0.1:{it}" for it in self.ports()[1:])]
