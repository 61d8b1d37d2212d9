"""Three clustered ejabberd nodes, with their persistent data in PostgreSQL and their sessions in Mnesia."""

import base64
import secrets
import shlex
from pathlib import Path

from accounts import HOST, ITERATIONS, scram_secrets
from nodes import NODES
from servers import ArchivingEjabberd, free_ports, until
from stores import Postgres

#: Idle schedulers spin by default. On shared CPUs, that would count as work and slow the other nodes down.
NO_BUSY_WAIT = ["+sbwt", "none", "+sbwtdcpu", "none", "+sbwtdio", "none"]


class EjabberdCluster(ArchivingEjabberd):
    """Runs the nodes under one shell, in a database named after its directory. It can be started only once."""

    def __init__(self, directory: Path, postgres: Postgres):
        super().__init__(directory, [])
        self.postgres = postgres
        self.nodes = [ArchivingEjabberd(directory / f"node-{number}", []) for number in range(NODES)]
        self.starttls = self.nodes[0].starttls
        (self.distribution_port,) = free_ports(1)
        self.cookie = secrets.token_hex()
        postgres.sql("postgres", f"CREATE DATABASE {directory.name}")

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
            Path("/usr/share/ejabberd/sql/pg.sql").read_text(),
            f"INSERT INTO users (username, salt, password, serverkey, iterationcount) VALUES {users}",
            f"INSERT INTO rosterusers VALUES {items}" if items else "",
            "COMMIT",
        ]
        self.postgres.sql(self.directory.name, ";\n".join(statements))

    def ports(self) -> list[int]:
        return [node.starttls for node in self.nodes]

    def command(self, plain: bool) -> list[str]:
        return ["sh", "-c", " & ".join([*(shlex.join(self.node_command(it)) for it in range(NODES)), "wait"])]

    def node_command(self, number: int) -> list[str]:
        node = self.nodes[number]
        command = ["env", *(f"{key}={value}" for key, value in node.environment(False).items()), *node.command(False)]
        with (node.directory / "ejabberd.yml").open("a") as config:
            config.write(
                "default_db: sql\nauth_method: sql\nsql_type: pgsql\nsql_server: 127.0.0.1\nsql_username: bench\n"
                f"sql_port: {self.postgres.port}\nsql_database: {self.directory.name}\n"
            )
        # With one port and an address for each node, Erlang needs no port mapper daemon.
        command += ["-name", f"ejabberd@127.0.0.{number + 1}", "-setcookie", self.cookie, *NO_BUSY_WAIT]
        command += ["-start_epmd", "false", "-erl_epmd_port", str(self.distribution_port)]
        command += ["-kernel", "inet_dist_use_interface", f"{{127,0,0,{number + 1}}}"]
        # The nodes boot together, but join in turn.
        join = f"""
            (fun Wait() -> filelib:is_file("joined-{number - 1}") orelse (timer:sleep(100) == ok andalso Wait()) end)(),
            ok = ejabberd_cluster:join('ejabberd@127.0.0.1'),
            {number + 1} = length(ejabberd_cluster:get_nodes()),
        """
        return [*command, "-eval", f'{join if number else ""} file:write_file("joined-{number}", "").']

    def start(self, plain: bool = False) -> None:
        super().start(plain)
        until("the ejabberd nodes to join", (self.directory / f"joined-{NODES - 1}").exists, seconds=120)

    def bench_arguments(self, mode: str) -> list[str]:
        return [*super().bench_arguments(mode), "--nodes", ",".join(f"127.0.0.1:{it}" for it in self.ports()[1:])]
