"""PostgreSQL and Redis on loopback, with the replication that the manual recommends for a cluster."""

import functools
import os
import pwd
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from servers import free_ports, output, until

POSTGRES_DURABILITY = 'PostgreSQL with a synchronous standby (durability = "failover")'
REDIS_DURABILITY = 'Redis with a replica and append-only files (durability = "wait")'


@functools.cache
def announce(durability: str) -> None:
    """States a store's durability in the output, once."""
    print(f"Store: {durability}, on this machine.\n", flush=True)


class Postgres:
    """A PostgreSQL with synchronous commit, 1 GB of buffers, and otherwise its default settings."""

    def __init__(self, directory: Path, primary: "Postgres | None" = None, max_wal_size: str = "8GB"):
        programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
        (self.port,) = free_ports(1)
        self.standby: Postgres | None = None
        # PostgreSQL refuses to run as root.
        user = pwd.getpwnam("nobody").pw_uid if os.getuid() == 0 else os.getuid()
        os.chown(directory, user, -1)
        init = [str(programs / "initdb"), "--username=bench", "--auth=trust", "--encoding=UTF8", "--locale=C"]
        if primary:
            source = primary.url("postgres") + "?application_name=standby"
            init = [str(programs / "pg_basebackup"), "--write-recovery-conf", "--checkpoint=fast", "--dbname", source]
        subprocess.run([*init, "--no-sync", "-D", directory], user=user, cwd="/", check=True, capture_output=True)
        settings = ["-c", "shared_buffers=1GB", "-c", f"max_wal_size={max_wal_size}", "-c", "log_min_messages=panic"]
        command = [str(programs / "postgres"), "-D", str(directory), "-p", str(self.port), "-k", "", *settings]
        self.process = subprocess.Popen(command, user=user, cwd="/")
        ready = [str(programs / "pg_isready"), "--quiet", "--dbname", self.url("postgres")]
        try:
            until("PostgreSQL", lambda: subprocess.run(ready, check=False).returncode == 0)
        except BaseException:
            self.close()
            raise

    def url(self, database: str, port: int | None = None) -> str:
        return f"postgresql://bench@127.0.0.1:{port or self.port}/{database}"

    def sql(self, database: str, text: str) -> list[list[str]]:
        command = ["psql", "-XAtq", "--set=ON_ERROR_STOP=1", self.url(database)]
        done = subprocess.run(command, input=text, check=True, stdout=subprocess.PIPE, text=True)
        return [line.split("|") for line in done.stdout.splitlines()]

    def close(self) -> None:
        if self.standby:
            self.standby.close()
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait()


@contextmanager
def replicated_postgres() -> Iterator[Postgres]:
    """Yields a primary whose commits wait until its standby has them on disk."""
    with (
        tempfile.TemporaryDirectory(prefix="postgres-") as data,
        tempfile.TemporaryDirectory(prefix="standby-") as copy,
        closing(Postgres(Path(data))) as primary,
    ):
        primary.standby = Postgres(Path(copy), primary)
        primary.sql("postgres", "ALTER SYSTEM SET synchronous_standby_names = 'standby'; SELECT pg_reload_conf()")
        state = "SELECT sync_state FROM pg_stat_replication"
        until("the standby", lambda: primary.sql("postgres", state) == [["sync"]])
        announce(POSTGRES_DURABILITY)
        yield primary


class ReplicatedRedis:
    """A Redis primary at `port`, and its replica."""

    def __init__(self, directory: Path):
        self.directory = directory
        self.port, self.replica_port = free_ports(2)
        self.processes: list[subprocess.Popen[bytes]] = []

    def start(self) -> None:
        self.spawn(self.port, "--min-replicas-to-write", "1", "--repl-diskless-sync-delay", "0")
        self.spawn(self.replica_port, "--replicaof", "127.0.0.1", str(self.port))
        until("the replica", lambda: output(["redis-cli", "-p", str(self.port), "WAIT", "1", "100"]) == "1")
        announce(REDIS_DURABILITY)

    def spawn(self, port: int, *options: str) -> None:
        data = self.directory / f"redis-{port}"
        data.mkdir()
        command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", "", "--appendonly", "yes"]
        process = subprocess.Popen([*command, *options], cwd=data, stdout=subprocess.DEVNULL, start_new_session=True)
        self.processes.append(process)

    def close(self) -> None:
        while self.processes:
            process = self.processes.pop()
            # The group includes the child that rewrites the append-only file.
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
