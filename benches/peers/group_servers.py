"""Rookery and ejabberd on PostgreSQL with a port for a push service, and the bulk creation of their groups."""

import os
import time
from pathlib import Path

from accounts import HOST
from ejabberd_cluster import EjabberdCluster
from group_clients import MESSAGES_NODE, PUSH_DOMAIN, PUSH_NODE, PUSH_SECRET, ROOMS
from nodes import ClusterOnPostgres
from servers import free_ports
from stores import Postgres

POSTGRES_SETTINGS = {"shared_preload_libraries": "pg_stat_statements", "pg_stat_statements.track": "none"}
# Vacuuming, and the full-page writes after a checkpoint, would count against the server that happens to be running.
POSTGRES_SETTINGS |= {"autovacuum": "off", "checkpoint_timeout": "1h"}
COPY_ROOM = """
INSERT INTO rookery.entities (host, localpart, credentials)
SELECT host, localpart || number, credentials FROM rookery.entities, generate_series(1, {copies}) AS number
WHERE localpart = '{room}'
"""
# The replica role skips the checks of foreign keys.
COPY_RECORDS = """
SET session_replication_role = replica;
SET work_mem = '512MB';
ANALYZE rookery.entities, rookery.records, rookery.search_terms;
WITH targets AS (
    UPDATE rookery.entities AS target SET record_bytes = source.record_bytes FROM rookery.entities AS source
    WHERE source.localpart = '{source}' AND target.localpart LIKE '{prefix}%' AND target.id <> source.id
    RETURNING target.id AS target, source.id AS entity
), copies AS MATERIALIZED (
    SELECT nextval('rookery.records_id_seq') AS copy, id AS record, target, kind, name, value
    FROM targets JOIN rookery.records USING (entity)
), inserted AS (
    INSERT INTO rookery.records (id, entity, kind, name, value) OVERRIDING SYSTEM VALUE
    SELECT copy, target, kind, name, value FROM copies
)
INSERT INTO rookery.search_terms (record, host, kind, field, term)
SELECT copy, host, terms.kind, field, term FROM copies JOIN rookery.search_terms AS terms USING (record)
"""
EJABBERD_PUSH = f"INSERT INTO push_session SELECT username, 1, '{PUSH_DOMAIN}', '{PUSH_NODE}', '' FROM users"
EJABBERD_ROOM_OPTIONS = "[{persistent,true},{mam,true},{allow_subscription,true}]"


def configure(postgres: Postgres) -> None:
    """Restarts the primary with `POSTGRES_SETTINGS`."""
    postgres.standbys[0].sql("postgres", "ALTER SYSTEM SET wal_retrieve_retry_interval = 200; SELECT pg_reload_conf()")
    postgres.shut_down()
    postgres.settings |= POSTGRES_SETTINGS
    postgres.start()
    postgres.wait_for_standbys()
    postgres.sql("postgres", "CREATE EXTENSION pg_stat_statements")


def cpu_ms(pid: int) -> float:
    """CPU time of a process and its children. Uses their CPU clocks, because /proc rounds each process to 10 ms."""
    while True:
        ended = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
        pids = [pid, *map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]
        try:
            running = sum(time.clock_gettime(~it << 3 | 2) for it in pids)
        except OSError:
            continue  # A child has just ended.
        return 1000 * (running + sum(map(int, ended)) / os.sysconf("SC_CLK_TCK"))


class GroupRookery(ClusterOnPostgres):
    """One node or three, with default settings. The push service connects to the first."""

    name = "Rookery"

    def __init__(self, directory: Path, postgres: Postgres, binary: Path, nodes: int):
        super().__init__(directory, postgres, nodes)
        self.components = free_ports(nodes)
        self.use(binary)
        with self.config.open("a") as config:
            config.write(f'[[component]]\nname = "{PUSH_DOMAIN}"\nsecret = "{PUSH_SECRET}"\n')

    def node(self, number: int, plain: bool = False) -> dict[str, str]:
        keys = super().node(number, plain)
        keys["listener.component.address"] = f"127.0.0.1:{self.components[number]}"
        keys["listener.ops.address"] = self.nodes[number].address("ops")
        return {key: value for key, value in keys.items() if len(self.peers) > 1 or not key.startswith("cluster.")}

    def start(self, plain: bool = False) -> None:
        super().start(plain)
        self.wait_for_voters()

    def start_seeded(self) -> None:
        self.start()
        self.import_accounts(self.groups)

    def sql(self, text: str) -> list[list[str]]:
        return self.postgres.sql(self.directory.name, text)

    def copy_records(self, source: str, prefix: str) -> None:
        """Copies the records of an account or room to all others whose name has the prefix. None may be loaded."""
        self.sql(COPY_RECORDS.format(source=source, prefix=prefix))

    def copy_room(self, room: str, copies: int) -> None:
        """Creates ROOM1, ROOM2 and so on, with the same followers."""
        self.sql(COPY_ROOM.format(room=room, copies=copies))
        self.copy_records(room, room)

    def analyze(self) -> None:
        """Gives the planner statistics of the tables that the set-up has filled."""
        self.sql("ANALYZE rookery.entities, rookery.records, rookery.search_terms, rookery.logs")

    def metric(self, name: str) -> float:
        """The sum over all nodes and series."""
        return sum(node.metric(name) for node in self.nodes)


class GroupEjabberd(EjabberdCluster):
    """One node, which starts with its rooms, subscribers and push registrations in the database."""

    name = "ejabberd"

    def __init__(self, directory: Path, postgres: Postgres, rooms: dict[str, list[str]]):
        super().__init__(directory, postgres, nodes=1)
        self.components = free_ports(1)
        self.rooms = rooms

    def seed(self) -> None:
        super().seed()
        statements = [EJABBERD_PUSH]
        for room, members in self.rooms.items():
            rows = (f"('{room}', '{ROOMS}', '{it}@{HOST}', '{it}', '[<<\"{MESSAGES_NODE}\">>]')" for it in members)
            statements.append(f"INSERT INTO muc_room VALUES ('{room}', '{ROOMS}', '{EJABBERD_ROOM_OPTIONS}')")
            statements.append(f"INSERT INTO muc_room_subscribers VALUES {','.join(rows)}")
        statements.append("ANALYZE users, push_session, muc_room_subscribers")
        self.postgres.sql(self.directory.name, ";\n".join(statements))

    def configuration(self, number: int, **words: object) -> str:
        listener = f"port: {self.components[0]}, ip: 127.0.0.1, module: ejabberd_service, password: {PUSH_SECRET}"
        text = super().configuration(number).replace("\nlisten:\n", f"\nlisten:\n  - {{{listener}}}\n")
        text = text.replace("\nmodules:\n", "\nmodules:\n  mod_push: {}\n")
        # A large group would overflow the default caches of 1,000 entries with each message.
        return f"{text}cache_size: infinity\nacme: {{auto: false}}\n"
