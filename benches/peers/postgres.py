#!/usr/bin/env python3
"""Measures the PostgreSQL store: archived chat beside ejabberd on the same server, and pages of large archives.

Needs Debian's PostgreSQL, and takes about ten minutes and 8 GB of disk.
"""

import argparse
import json
import random
import re
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import kit
from accounts import Group
from archive import Client
from ejabberd_cluster import sql_options
from servers import BINARY, ArchivingEjabberd, ArchivingRookery, Server, cpu_seconds
from stores import Postgres

#: With this body, a stored stanza has about 300 bytes.
BODY_BYTES = 190
CHAT_USERS = 200
PAGED_USERS = 1000
PAGE = 50
DAY_MS = 24 * 60 * 60 * 1000

# Three years of messages for each account. Consecutive rows belong to different accounts, as on a real server.
FILL = """
TRUNCATE rookery.logs, rookery.archive RESTART IDENTITY;
INSERT INTO rookery.logs (host, localpart) SELECT host, localpart FROM rookery.entities;
SELECT rookery.add_partitions(ARRAY(SELECT rookery.key_at(generate_series({start}, {end}, {day}))), 30);
INSERT INTO rookery.archive (log, sort_key, salt, dedup_session, dedup_count, received, conversation, correspondent,
    payload)
SELECT n % {users} + 1, rookery.key_at(received), n, 1, n, received, n % 7, 'user1@localhost/phone',
    convert_to('<message type="chat"><body>' || repeat('x', 256) || '</body></message>', 'UTF8')
FROM generate_series(0, {rows}::bigint - 1) AS n,
    LATERAL (SELECT {start} + n * ({end} - {start}) / {rows}) AS _ (received);
VACUUM ANALYZE rookery.archive;
UPDATE rookery.logs SET
    (first_key, first_salt) = (SELECT sort_key, salt FROM rookery.archive WHERE log = id ORDER BY 1 LIMIT 1),
    (newest_key, newest_salt) = (SELECT sort_key, salt FROM rookery.archive WHERE log = id ORDER BY 1 DESC LIMIT 1);
UPDATE rookery.logs SET last_key = newest_key, last_salt = newest_salt, oldest_stored_key = first_key,
    archived_rows = {rows} / {users};
CHECKPOINT;
"""
MIDDLE_IDS = """
SELECT localpart, lpad(to_hex(sort_key), 16, '0') || lpad(to_hex(salt), 16, '0') FROM rookery.logs, LATERAL (
    SELECT sort_key, salt FROM rookery.archive WHERE log = id AND sort_key > first_key / 2 + newest_key / 2
    ORDER BY sort_key LIMIT 1) AS middle
"""


class RookeryOnPostgres(ArchivingRookery):
    def __init__(self, directory: Path, group: Group, postgres: Postgres):
        super().__init__(directory, [group])
        self.url = postgres.create(directory.name)

    def keys(self, plain: bool) -> dict[str, str]:
        store = {"store.kind": "postgres", "store.postgres.url": self.url, "store.postgres.durability": "restart"}
        return super().keys(plain) | store | {"archive.max_age_days": "0"}


class EjabberdOnPostgres(ArchivingEjabberd):
    """With archives and offline messages in PostgreSQL, in its default schema."""

    def __init__(self, directory: Path, group: Group, postgres: Postgres):
        super().__init__(directory, [group])
        postgres.create(directory.name, kit.ejabberd.SCHEMAS / "pg.sql")
        self.sql_options = sql_options(postgres, directory.name)

    def configuration(self, number: int, **words: object) -> str:
        text = super().configuration(number).replace("default: always", "default: always\n    db_type: sql")
        return text.replace("mod_offline: {}", "mod_offline: {db_type: sql}") + self.sql_options


class TimedClient(Client):
    """Adds up how long it has waited for the server's answers."""

    waited_ms = 0.0

    def send(self, xml: str) -> None:
        self.waited_until = time.perf_counter()
        super().send(xml)

    def read_bytes(self) -> bytes:
        data, now = super().read_bytes(), time.perf_counter()
        self.waited_ms += (now - self.waited_until) * 1000
        self.waited_until = now
        return data

    def take_time(self) -> float:
        waited, self.waited_ms = self.waited_ms, 0.0
        return waited


@contextmanager
def running(server: Server) -> Iterator[int]:
    """Starts a server, and yields its process id."""
    server.start()
    try:
        assert server.process is not None
        yield server.process.pid
    finally:
        server.stop()


def chat(server: Server, postgres: Postgres, table: str, stanza: str, seconds: int) -> None:
    server.seed()
    with running(server) as pid:
        command = [str(BINARY), "bench", "chat", *server.bench_arguments("starttls"), "--json", "-", "--warm-up", "0"]
        command += ["--users", str(CHAT_USERS), "--body", str(BODY_BYTES), "--seconds", str(seconds)]
        before = cpu_seconds(pid), cpu_seconds(postgres.child.pid)
        report: dict[str, Any] = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
        used = cpu_seconds(pid) - before[0], cpu_seconds(postgres.child.pid) - before[1]
    messages = report["balance"]["received"]
    parts = f"SELECT '{table}'::regclass UNION SELECT relid FROM pg_partition_tree('{table}')"
    size = f"SELECT sum(pg_total_relation_size(part)) FROM ({parts}) AS _ (part)"
    sizes = f"SELECT count(*), round(({size}) / count(*)), round(avg(octet_length({stanza}))) FROM {table}"
    ((rows, row_bytes, stanza_bytes),) = postgres.sql(server.directory.name, sizes)
    own, database = (it / messages * 1e6 for it in used)
    print(
        f"{server.directory.name}: {messages / seconds:.0f} messages/s; CPU per message {own:.0f} µs + PostgreSQL "
        f"{database:.0f} µs; {int(rows) / messages:.2f} rows per message, of {row_bytes} bytes for {stanza_bytes}",
        flush=True,
    )


def pages(server: RookeryOnPostgres, postgres: Postgres, rows: int) -> None:
    """Logs in once as each account, in random order, and reads two pages of its archive."""
    database, end = server.directory.name, int(time.time() * 1000)
    fill = FILL.format(rows=rows, users=PAGED_USERS, start=end - 3 * 365 * DAY_MS, end=end, day=DAY_MS)
    postgres.sql(database, fill)
    accounts = postgres.sql(database, MIDDLE_IDS)
    random.Random(1).shuffle(accounts)
    times: dict[str, list[float]] = {"login": [], "newest page": [], "middle page": []}
    with running(server):
        for name, middle in accounts:
            client = TimedClient(server.tls, name)
            times["login"].append(client.take_time())
            for kind, page in [("newest page", "<before/>"), ("middle page", f"<after>{middle}</after>")]:
                if len(re.findall("<result ", client.query(page=page, most=PAGE))) != PAGE:
                    raise SystemExit(f"the {kind} of {name} is incomplete")
                times[kind].append(client.take_time())
            client.socket.close()
    for kind, took in times.items():
        centiles = statistics.quantiles(took, n=100)
        print(f"{rows} rows: {kind}: p50 {centiles[49]:.1f} ms, p99 {centiles[98]:.1f} ms", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=60, help="duration of each server's chat; 0 skips it")
    parser.add_argument("--rows", type=int, nargs="*", default=[1_000_000, 10_000_000], help="sizes of the archive")
    arguments = parser.parse_args()
    with Postgres() as postgres, tempfile.TemporaryDirectory() as servers:
        folder, users = Path(servers), Group("user", CHAT_USERS, 0)
        if arguments.seconds:
            rookery = RookeryOnPostgres(folder / "rookery", users, postgres)
            chat(rookery, postgres, "rookery.archive", "payload", arguments.seconds)
            # Keep the vacuuming of these tables out of the next measurement.
            postgres.sql("postgres", "DROP DATABASE rookery WITH (FORCE)")
            ejabberd = EjabberdOnPostgres(folder / "ejabberd", users, postgres)
            chat(ejabberd, postgres, "archive", "xml", arguments.seconds)
        paged = RookeryOnPostgres(folder / "pages", Group("user", PAGED_USERS, 0), postgres)
        paged.seed()
        for rows in arguments.rows:
            pages(paged, postgres, rows)


if __name__ == "__main__":
    main()
