"""PostgreSQL and Redis on loopback, with the replication that the manual recommends for a cluster."""

import functools
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import kit

POSTGRES_DURABILITY = 'PostgreSQL with a synchronous standby (durability = "failover")'
SYNCED = {"appendonly": "yes", "appendfsync": "always"}
REDIS_DURABILITY = 'Redis with a replica and append-only files, synced on each write (durability = "wait")'
#: Rookery's role is as the manual advises: no superuser, but it may see the standbys' positions.
ROLE = "rookery"
CREATE_DATABASE = f"""
SELECT 'CREATE ROLE {ROLE} LOGIN IN ROLE pg_monitor' WHERE to_regrole('{ROLE}') IS NULL \\gexec
CREATE DATABASE {{}} OWNER {ROLE}
"""


@functools.cache
def announce(durability: str) -> None:
    """States a store's durability in the output, once."""
    print(f"Store: {durability}, on this machine.\n", flush=True)


class Postgres(kit.postgres.Postgres):
    """A PostgreSQL with synchronous commit, 1 GB of buffers, and otherwise its default settings."""

    start_timeout = 60

    def __init__(self, max_wal_size: str = "8GB"):
        super().__init__({"shared_buffers": "1GB", "max_wal_size": max_wal_size, "log_min_messages": "panic"})

    def create_for_rookery(self, database: str) -> str:
        """Creates a database that Rookery's role owns, and returns that role's URL."""
        self.sql("postgres", CREATE_DATABASE.format(database))
        return self.url(database, user=ROLE)


@contextmanager
def replicated_postgres() -> Iterator[Postgres]:
    """Yields a primary whose commits wait until its standby has them on disk."""
    with Postgres() as primary:
        primary.add_standby()
        announce(POSTGRES_DURABILITY)
        yield primary


class ReplicatedRedis(kit.redis.Redis):
    def __init__(self, parent: Path):
        super().__init__(parent, {**SYNCED, "min-replicas-to-write": 1, "repl-diskless-sync-delay": 0})

    def start(self, *, wait: bool = True) -> None:
        super().start()
        self.add_replica(SYNCED)
        announce(REDIS_DURABILITY)

    def pid_arguments(self) -> list[str]:
        """Makes `rookery bench` measure the primary and the replica, if they run."""
        return [f"--pid={it.child.pid}" for it in [self, *self.replicas] if it.is_running()]
