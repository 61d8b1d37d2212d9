#!/usr/bin/env python3
"""Measures JWT logins beside SCRAM, LDAP logins beside ejabberd, and the cost of large shared groups.

Prints the medians of interleaved repeats. Builds nothing. README.md describes the method.
"""

import argparse
import json
import os
import resource
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from accounts import HOST, Group
from everyday import Figures, Results, positive
from login_client import LoginClient
from nodes import Cluster, ClusterOnPostgres
from run import conditions, show
from scenarios import Failed
from servers import BINARY, LAUNCH_ERRORS, ArchivingRookery, Rookery, Server, cpu_seconds
from slapd import EjabberdOnLdap, Slapd
from stores import Postgres, replicated_postgres
from token_issuer import TokenIssuer

PARTS = ["jwt", "ldap", "groups"]
PARALLEL_LOGINS = 64
#: Members that become available together. Their presence must fit into the socket buffers of the other members.
PRESENCE_BATCH = 50
#: The allocator returns freed memory after a second.
MEMORY_SETTLE_SECONDS = 2
IDLE_POLL_SECONDS = 0.03
IDLE_TIMEOUT_SECONDS = 30
LOGIN_CPU = "server CPU per login, ms"
LOGIN_RATE = "logins/s"
GENERATOR_LOAD = "generator, % of a CPU"
MAX_JWT_CPU_RATIO = 1.3
MIN_LDAP_RATE_RATIO = 2


class NodeUsage:
    """The CPU time and memory of Rookery's nodes, without their database."""

    def __init__(self, server: Rookery):
        assert server.process
        pid = server.process.pid
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        self.pids = list(map(int, children)) if len(server.nodes) > 1 else [pid]

    def cpu_ms(self) -> float:
        """Reads the clocks of clock_getcpuclockid(3), because /proc counts in steps of 10 ms."""
        return 1000 * sum(time.clock_gettime(~pid << 3 | 2) for pid in self.pids)

    def cpu_ms_when_idle(self) -> float:
        """Waits until the nodes use less than 5% of a CPU each, so that deferred work counts."""
        deadline = time.monotonic() + IDLE_TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            before = self.cpu_ms()
            time.sleep(IDLE_POLL_SECONDS)
            if (after := self.cpu_ms()) - before < 0.05 * 1000 * IDLE_POLL_SECONDS * len(self.pids):
                return after
        raise Failed("the server does not become idle")

    def memory_mib(self, field: str) -> float:
        """The mean over the nodes of a field in /proc/PID/status."""
        texts = [Path(f"/proc/{pid}/status").read_text() for pid in self.pids]
        return statistics.mean(int(it.split(f"{field}:")[1].split()[0]) for it in texts) / 1024


@contextmanager
def running(server: Server) -> Iterator[None]:
    try:
        server.start_seeded()
        yield
    finally:
        server.kill()


class Benchmark:
    def __init__(self, options: argparse.Namespace, folder: Path):
        self.options = options
        self.folder = folder
        self.results: Results = {}

    def record(self, part: str, column: str, figures: Figures) -> None:
        for figure, value in figures.items():
            self.results.setdefault(part, {}).setdefault(figure, {}).setdefault(column, []).append(value)
        print(f"  {column}: " + "; ".join(f"{name} {show(value)}" for name, value in figures.items()), flush=True)

    @contextmanager
    def rookery(self, accounts: int = 0, directory: str = "", postgres: Postgres | None = None) -> Iterator[Rookery]:
        """Runs Rookery on a new store. `directory` has the settings of the host's `[[directory]]`."""
        with ExitStack() as stack:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=self.folder))) / "nodes"
            server = ClusterOnPostgres(folder, postgres) if postgres else ArchivingRookery(folder, [])
            if postgres:
                stack.callback(postgres.sql, "postgres", f"DROP DATABASE {folder.name} WITH (FORCE)")
            server.groups = [Group("user", accounts, 0)] if accounts else []
            server.use(self.options.binary)
            if directory:
                with server.config.open("a") as config:
                    config.write(f'auth.directory = "bench"\n[[directory]]\nname = "bench"\n{directory}')
            stack.enter_context(running(server))
            yield server

    def logins(self, server: Server, *arguments: str) -> dict[str, Any]:
        """Returns the report of `rookery bench login`."""
        command = [self.options.binary, "bench", "login", *server.bench_arguments("starttls"), *arguments, "--json=-"]
        command += [f"--users={self.options.users}", f"--threads={self.options.threads}"]
        return dict(json.loads(subprocess.check_output([*command, f"--parallel={PARALLEL_LOGINS}"])))

    def jwt(self) -> None:
        issuer, tokens = TokenIssuer(self.folder), self.folder / "tokens"
        with ThreadPoolExecutor(os.cpu_count()) as pool:
            tokens.write_text("\n".join(pool.map(issuer.token, (f"user{it}" for it in range(self.options.users)))))
        for _ in range(self.options.repeats):
            with self.rookery(directory=issuer.rookery_settings) as jwt, self.rookery(self.options.users) as scram:
                columns = {"JWT": (jwt, ["--mechanism=plain", f"--login-tokens={tokens}"]), "SCRAM": (scram, [])}
                for figure in ["server CPU per first login, ms", LOGIN_CPU, LOGIN_CPU]:
                    for column, (server, arguments) in columns.items():
                        report = self.logins(server, "--cold", *arguments)
                        self.record("jwt", column, {figure: report["server_cpu_ms_per_1000"] / 1000})
                        NodeUsage(server).cpu_ms_when_idle()

    def ldap(self) -> None:
        slapd = Slapd(self.folder / "slapd", [Group("user", self.options.users, 0)])
        ejabberd = EjabberdOnLdap(self.folder / "ejabberd", slapd)
        print(f"{slapd.version()}; {ejabberd.version()} without its password cache, which would skip the bind")
        with running(slapd), running(ejabberd), self.rookery(directory=slapd.rookery_settings()) as rookery:
            for _ in range(self.options.repeats):
                self.record("ldap", "Rookery", self.ldap_logins(rookery, slapd))
                self.record("ldap", "ejabberd", self.ldap_logins(ejabberd, slapd))

    def ldap_logins(self, server: Server, slapd: Slapd) -> Figures:
        assert slapd.process
        searches, binds, cpu = slapd.completed("Search"), slapd.completed("Bind"), cpu_seconds(slapd.process.pid)
        report = self.logins(server, "--mechanism=plain")
        # The generator logs each account in twice, and measures the second time.
        logins, binds = 2 * report["done"], slapd.completed("Bind") - binds
        if binds < logins:
            raise Failed(f"{server.name} made only {binds} binds for {logins} logins")
        return {
            LOGIN_RATE: report["per_second"],
            LOGIN_CPU: report["server_cpu_ms_per_1000"] / 1000,
            "slapd CPU per login, ms": 1000 * (cpu_seconds(slapd.process.pid) - cpu) / logins,
            "binds per login": binds / logins,
            "searches per login": (slapd.completed("Search") - searches) / logins,
            "server, % of a CPU": report["server_cpu_ms_per_1000"] * report["per_second"] / 10_000,
            GENERATOR_LOAD: report["generator_cpu_ms_per_1000"] * report["per_second"] / 10_000,
        }

    def groups(self) -> None:
        cases = [(size, is_shared) for size in self.options.members for is_shared in [False, True]]
        with ExitStack() as stack:
            postgres = stack.enter_context(replicated_postgres()) if self.options.cluster else None
            for size, is_shared in cases * self.options.repeats:
                with self.rookery(size, postgres=postgres) as server:
                    figures = GroupLoad(server, size, is_shared).measure(
                        self.options.rosters, self.options.further_logins
                    )
                column = f"group of {size}" if is_shared else "no group"
                self.record("groups", f"{column}, {size // 10} online", figures)


class GroupLoad:
    """Sessions for a tenth of `size` accounts, which are all in one shared group if `is_shared`."""

    def __init__(self, server: Rookery, size: int, is_shared: bool):
        self.server, self.size, self.is_shared = server, size, is_shared
        self.usage = NodeUsage(server)
        self.ports = server.clients if isinstance(server, Cluster) else [server.starttls]
        self.contacts = size - 1 if is_shared else 0
        self.online_contacts: list[LoginClient] = []

    def measure(self, rosters: int, further_logins: int) -> Figures:
        if self.is_shared:
            self.change_group("set")
            self.change_group("add", *(f"user{it}@{HOST}" for it in range(self.size)))
        before = self.usage.cpu_ms_when_idle()
        with ThreadPoolExecutor(4) as pool:
            clients = list(pool.map(self.connect, range(self.size // 10)))
            list(pool.map(lambda it: it.fetch_roster(self.contacts), clients[:rosters]))
        for first in range(0, len(clients), PRESENCE_BATCH):
            self.become_available(clients[first : first + PRESENCE_BATCH])
            for client in self.online_contacts:
                client.discard_input()
        figures = {"node CPU to bring all online, s": (self.usage.cpu_ms_when_idle() - before) / 1000}
        time.sleep(MEMORY_SETTLE_SECONDS)
        figures["memory per node, MiB"] = self.usage.memory_mib("VmRSS")
        figures["peak memory per node, MiB"] = self.usage.memory_mib("VmHWM")
        logins = [self.further_login(it) for it in range(len(clients), self.size)[:further_logins]]
        for client in clients:
            client.socket.close()
        return figures | {name: statistics.median(it[name] for it in logins) for name in logins[0]}

    def change_group(self, verb: str, *members: str) -> None:
        self.server.ask(0, "group", verb, HOST, "staff", *members)

    def connect(self, number: int) -> LoginClient:
        return LoginClient(self.ports[number % len(self.ports)], f"user{number}")

    def become_available(self, clients: list[LoginClient]) -> None:
        if self.is_shared:
            self.online_contacts += clients
        for client in clients:
            client.send_presence()
        for client in clients:
            client.await_presence([client, *self.online_contacts])

    def further_login(self, number: int) -> Figures:
        """The other clients read only afterwards, so that they do not delay this one."""
        before, begun = self.usage.cpu_ms_when_idle(), time.perf_counter()
        client = self.connect(number)
        times = {"bound": time.perf_counter()}
        client.fetch_roster(self.contacts)
        times["roster"] = time.perf_counter()
        client.send_presence()
        client.await_presence([client, *self.online_contacts])
        times["all presence"] = time.perf_counter()
        for contact in self.online_contacts:
            contact.await_presence([client])
        used = self.usage.cpu_ms_when_idle() - before
        client.close()
        figures = {f"login until {step}, ms": 1000 * (at - begun) for step, at in times.items()}
        return figures | {"node CPU per login, ms": used}


def print_summary(part: str, results: Results, threads: int) -> None:
    rows = {figure: [statistics.median(it) for it in columns.values()] for figure, columns in results[part].items()}
    head = list(next(iter(results[part].values())))
    if part != "groups":
        head.append(" / ".join(head))
        rows = {figure: [own, other, own / other if other else float("nan")] for figure, (own, other) in rows.items()}
    lines = [[f"{part}, medians", *head], ["---", *["---:"] * len(head)]]
    lines += [[figure, *map(show, values)] for figure, values in rows.items()]
    print("", *("| " + " | ".join(line) + " |" for line in lines), "", sep="\n")
    if part == "jwt":
        verdict = "met" if rows[LOGIN_CPU][-1] <= MAX_JWT_CPU_RATIO else "missed"
        print(f"Goal {verdict}: at most {MAX_JWT_CPU_RATIO} times SCRAM's CPU per login.")
    if part == "ldap":
        verdict = "met" if rows[LOGIN_RATE][-1] >= MIN_LDAP_RATE_RATIO else "missed"
        print(f"Goal {verdict}: at least {MIN_LDAP_RATE_RATIO} times ejabberd's logins per second.")
        if max(rows[GENERATOR_LOAD][:2]) > 80 * threads:
            print("The generator may have limited the rate; raise --threads.")


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--binary", type=Path, default=BINARY, help="Rookery; also generates the load of jwt and ldap")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--repeats", type=positive, default=3, help="runs of each column")
    parser.add_argument("--users", type=positive, default=1000, help="logins in each run of jwt and ldap")
    parser.add_argument("--threads", type=positive, default=1, help="threads of the generator")
    parser.add_argument("--members", type=positive, nargs="+", default=[1000, 10_000], help="sizes of the group")
    parser.add_argument("--rosters", type=positive, default=100, help="online members that fetch their roster")
    parser.add_argument("--further-logins", type=positive, default=9, help="timed logins in each run of groups")
    parser.add_argument("--cluster", action="store_true", help="run groups on three nodes with PostgreSQL")
    parser.add_argument("--json", type=Path, metavar="FILE", help="save the figures of every repeat")
    options = parser.parse_args()
    options.binary = options.binary.resolve()
    if not options.binary.is_file():
        parser.error(f"{options.binary} does not exist")
    return options


def main() -> int:
    options, status = parse(), 0
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    print(conditions(), flush=True)
    with tempfile.TemporaryDirectory(prefix="directories-") as folder:
        benchmark = Benchmark(options, Path(folder))
        for part in options.parts:
            begun = time.monotonic()
            try:
                getattr(benchmark, part)()
                print_summary(part, benchmark.results, options.threads)
            except (*LAUNCH_ERRORS, Failed, OSError) as error:
                print(f"! {part} could not be measured: {error}")
                status = 1
            print(f"{part} took {time.monotonic() - begun:.0f} seconds\n", flush=True)
            if options.json:
                options.json.write_text(json.dumps(benchmark.results, indent=1) + "\n")
    return status


if __name__ == "__main__":
    sys.exit(main())
