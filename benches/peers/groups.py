#!/usr/bin/env python3
"""Measures MUC/Sub groups with push beside ejabberd, logins with many groups, and the memory of idle memberships.

Prints the medians of repeated runs. Builds nothing. README.md describes the method.
"""

import argparse
import json
import math
import resource
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from accounts import Group
from directories import MEMORY_SETTLE_SECONDS, NodeUsage, running
from everyday import Figures, Results, positive
from group_clients import ENABLE_PUSH, EventLoop, PushService, Subscriber, log_out
from group_servers import GroupEjabberd, GroupRookery, configure, cpu_ms
from run import conditions, show
from scenarios import Failed
from servers import BINARY, LAUNCH_ERRORS, CannotStart
from stores import Postgres, replicated_postgres

PARTS = ["rookery", "ejabberd", "logins", "memory"]
ONLINE_EVERY = 10
IDLE_ROOM_MEMBERS = 200
#: Rookery stores a subscriber's position 10 seconds after the confirmation.
DEFERRED_SECONDS = 11
BASELINE_SECONDS = 3
#: Rookery unloads idle rooms and accounts within a minute.
UNLOAD_SECONDS = 62
IDLE_POLL_SECONDS = 0.1
IDLE_CPU_SHARE = 0.15
IDLE_TIMEOUT_SECONDS = 60
CPU, BYTES = "CPU, ms", "database bytes"
MAX_COST_RATIO = 0.1
DATABASE_BYTES = """
SELECT pg_current_wal_insert_lsn() - '0/0', sum(pg_total_relation_size(relid)) FROM pg_stat_user_tables
"""
#: Leaves out the nodes' health checks and their polling for cluster membership.
STATEMENTS = """
SELECT coalesce(sum(calls), 0) FROM pg_stat_statements
WHERE query !~ 'rookery.(announcements|claims|schema_revisions|write_fault)|pg_stat_replication|FROM [(]SELECT[)]'
"""


def difference(after: Figures, before: Figures) -> Figures:
    return {name: after[name] - before[name] for name in before}


def medians(samples: list[Figures]) -> Figures:
    return {name: statistics.median(it[name] for it in samples) for name in samples[0]}


class Load:
    """Drives one server, and measures the costs."""

    def __init__(self, server: GroupRookery | GroupEjabberd):
        self.server, self.postgres, self.loop = server, server.postgres, EventLoop()

    def cpu(self) -> Figures:
        assert self.server.process
        own, primary, standby = (
            cpu_ms(it.pid) for it in [self.server.process, self.postgres.child, self.postgres.standbys[0].child]
        )
        return {CPU: own + primary + standby, "of that, server": own, "of that, primary": primary}

    def totals(self) -> Figures:
        wal, tables = map(float, self.postgres.sql(self.server.directory.name, DATABASE_BYTES)[0])
        counts = {it: float(self.loop.counts[it]) for it in ["deliveries", "pushes"]}
        return {BYTES: wal + tables, "of that, WAL": wal, "of that, tables": tables} | counts

    def await_idle(self) -> None:
        deadline = time.monotonic() + IDLE_TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            before = self.cpu()[CPU]
            self.loop.run_for(IDLE_POLL_SECONDS)
            if self.cpu()[CPU] - before < 1000 * IDLE_POLL_SECONDS * IDLE_CPU_SHARE:
                return
        raise Failed("the server does not become idle")

    @contextmanager
    def costs(self) -> Iterator[Figures]:
        """Yields figures that are filled in after the block, once the server is idle."""
        figures: Figures = {}
        totals = self.totals()
        self.loop.run_for(0.02)  # The backend of that query is still exiting.
        cpu = self.cpu()
        yield figures
        self.await_idle()
        figures |= difference(self.cpu(), cpu) | difference(self.totals(), totals)

    def connect(self, user: str, number: int = 0) -> Subscriber:
        ports = self.server.ports()
        return Subscriber(self.loop, ports[number % len(ports)], user)

    @contextmanager
    def online(self, members: list[str]) -> Iterator[list[Subscriber]]:
        """Connects the push service and a tenth of the members. They enable push again, as apps do at each login."""
        with closing(PushService(self.loop, self.server.components[0])):
            clients = [self.connect(user, number) for number, user in enumerate(members[::ONLINE_EVERY])]
            for client in clients:
                client.request(ENABLE_PUSH)
            for client in clients:
                client.await_results()
                client.await_messages(0)
            self.await_idle()
            self.loop.counts.clear()
            yield clients
            log_out(*clients)
            self.await_idle()

    def message(self, room: str, size: int, clients: list[Subscriber]) -> Figures:
        """Waits for the whole fan-out, so that Rookery cannot merge the pushes of several messages."""
        sender, expected = clients[0], self.loop.counts.copy()
        expected.update(deliveries=len(clients), pushes=size - len(clients))
        begun = time.perf_counter()
        sender.post(room)
        self.loop.run_until(str(dict(expected)), lambda: self.loop.counts >= expected)
        self.loop.run_until("the acknowledgement", lambda: sender.acknowledged == sender.sent)
        times = {
            "acknowledgement": sender.acknowledged_at,
            "sender's copy": sender.delivered_at,
            "last delivery": self.loop.latest["deliveries"],
            "last push": self.loop.latest["pushes"],
        }
        return {f"until the {name}, ms": 1000 * (at - begun) for name, at in times.items()}

    def messages(self, room: str, size: int, clients: list[Subscriber], count: int) -> Figures:
        with self.costs() as costs:
            times = [self.message(room, size, clients) for _ in range(count)]
        if costs["deliveries"] + costs["pushes"] != count * size:
            raise Failed(f"{count} messages to {room}: {costs['deliveries']} deliveries, {costs['pushes']} pushes")
        return {name: value / count for name, value in costs.items()} | medians(times)

    def deferred_costs(self, clients: list[Subscriber]) -> Figures:
        """The costs that follow the last message, less those of an idle server."""
        with self.costs() as costs:
            for client in clients:
                client.confirm()
            self.loop.run_for(DEFERRED_SECONDS)
        with self.costs() as idle:
            self.loop.run_for(BASELINE_SECONDS)
        if costs["deliveries"] or costs["pushes"]:
            raise Failed(f"{costs['deliveries']} surplus deliveries and {costs['pushes']} surplus pushes")
        scale = (DEFERRED_SECONDS + IDLE_POLL_SECONDS) / (BASELINE_SECONDS + IDLE_POLL_SECONDS)
        return costs | {name: max(0, costs[name] - scale * idle[name]) for name in self.cpu()}

    def statements(self) -> int:
        return int(self.postgres.sql("postgres", STATEMENTS)[0][0])

    def login(self, user: str, unread: int) -> Figures:
        before = self.statements()
        self.loop.run_for(0.02)
        cpu, begun = self.cpu(), time.perf_counter()
        client = self.connect(user)
        client.await_messages(unread)
        figures = {"until presence and all messages, ms": 1000 * (time.perf_counter() - begun)}
        self.await_idle()
        figures |= difference(self.cpu(), cpu)
        logged_in = self.statements()
        log_out(client)
        self.await_idle()
        if len(client.bodies) != unread:
            raise Failed(f"{user} received {len(client.bodies)} messages instead of {unread}")
        return figures | {"statements": logged_in - before, "statements of the logout": self.statements() - logged_in}

    def await_unloading(self) -> None:
        self.loop.run_for(UNLOAD_SECONDS)

    def restart(self) -> None:
        self.server.stop()
        self.server.start()
        self.await_idle()


class Benchmark:
    def __init__(self, options: argparse.Namespace, folder: Path, postgres: Postgres):
        self.options, self.folder, self.postgres = options, folder, postgres
        self.results: Results = {}
        # The groups share no member, so that a message to one leaves the others cold.
        users = (f"user{it}" for it in range(sum(options.members)))
        self.rooms = {f"group{size}": [next(users) for _ in range(size)] for size in options.members}

    def record(self, table: str, column: str, figures: Figures) -> None:
        for figure, value in figures.items():
            self.results.setdefault(table, {}).setdefault(figure, {}).setdefault(column, []).append(value)
        print(f"  {table}, {column}: " + "; ".join(f"{name} {show(it)}" for name, it in figures.items()), flush=True)

    def new_rookery(self, name: str) -> GroupRookery:
        return GroupRookery(self.folder / name, self.postgres, self.options.binary, self.options.nodes)

    @contextmanager
    def started(self, server: GroupRookery | GroupEjabberd, accounts: int) -> Iterator[Load]:
        server.groups = [Group("user", accounts, 0)]
        print(f"{server.version()}, nodes: {len(server.ports())}", flush=True)
        try:
            with running(server):
                yield Load(server)
        except (CannotStart, Failed):
            print(server.root.output()[-2000:], file=sys.stderr)
            raise

    def first_messages(self, load: Load, table: str) -> None:
        for room, members in self.rooms.items():
            with load.online(members) as clients:
                self.record(table, f"group of {len(members)}", load.messages(room, len(members), clients, 1))

    def warm_messages(self, load: Load, room: str, clients: list[Subscriber]) -> None:
        size, deferred = len(self.rooms[room]), {}
        count = math.ceil(self.options.recipients / size)
        runs = [load.messages(room, size, clients, count) for _ in range(self.options.repeats)]
        if isinstance(load.server, GroupRookery):
            deferred = load.deferred_costs(clients)
            self.record("deferred work in all", f"group of {size}", {it: deferred[it] for it in [CPU, BYTES]})
        for run in runs:
            figures = {name: value + deferred.get(name, 0) / count / len(runs) for name, value in run.items()}
            self.record(f"per message, group of {size}", load.server.name, figures | {"messages per run": count})

    def rookery(self) -> None:
        server = self.new_rookery("rookery")
        with self.started(server, sum(self.options.members)) as load:
            create_groups(server, load, self.rooms)
            server.analyze()
            for _ in range(self.options.repeats):
                load.restart()
                self.first_messages(load, "first message after a restart")
            for room, members in self.rooms.items():
                with load.online(members) as clients:
                    load.messages(room, len(members), clients, 1)
                    self.warm_messages(load, room, clients)
            # Last, so that the database connections have their plans, as on a long-running server.
            for _ in range(self.options.repeats):
                load.await_unloading()
                self.first_messages(load, "first message after a quiet minute")

    def ejabberd(self) -> None:
        server = GroupEjabberd(self.folder / "ejabberd", self.postgres, self.rooms)
        with self.started(server, sum(self.options.members)) as load:
            for room, members in self.rooms.items():
                with load.online(members) as clients:
                    # A warm-up of a large group would take too long. The median drops its first run.
                    if len(members) < self.options.recipients:
                        load.messages(room, len(members), clients, 1)
                    self.warm_messages(load, room, clients)

    def logins(self) -> None:
        server = self.new_rookery("logins")
        server.sql("ALTER DATABASE logins SET pg_stat_statements.track = top")
        # The first readers only make the restarted nodes open connections and prepare statements.
        warm_up = [min(self.options.groups)] * 3 * self.options.nodes
        counts = warm_up + self.options.groups * self.options.repeats
        readers = {f"user{number}": count for number, count in enumerate(counts, 1)}
        rooms = {f"room{it}": [user for user, count in readers.items() if it < count] for it in range(max(counts))}
        with self.started(server, len(readers) + 1) as load:
            sender = load.connect("user0")
            sender.create_groups(rooms)
            for room in rooms:
                sender.post(room)
            sender.await_messages(len(rooms))
            log_out(sender)
            load.await_idle()
            server.analyze()
            for unread_per_group in [1, 0]:
                load.restart()
                for number, (user, count) in enumerate(readers.items()):
                    figures = load.login(user, count * unread_per_group)
                    if number >= len(warm_up):
                        self.record("login", f"{count} groups, {count * unread_per_group} unread", figures)

    def memory(self) -> None:
        server = self.new_rookery("memory")
        members = [f"user{it}" for it in range(IDLE_ROOM_MEMBERS)]
        copies = max(1, math.ceil(self.options.memberships / len(members)) - 1)
        with self.started(server, len(members)) as load:
            self.idle_memory(server, load)
            create_groups(server, load, {"idle": members})
            server.stop()
            server.copy_room("idle", copies)
            server.analyze()
            self.idle_memory(server, load)
            # Proves that the copies are working rooms.
            with load.online(members[:1]) as clients:
                load.messages(f"idle{copies}", len(members), clients, 1)

    def idle_memory(self, server: GroupRookery, load: Load) -> None:
        ((memberships,),) = server.sql("SELECT count(*) FROM rookery.records WHERE kind = 'muc.follower'")
        load.restart()
        time.sleep(MEMORY_SETTLE_SECONDS)
        usage = NodeUsage(server)
        figures = {
            "memory per node, MiB": usage.memory_mib("VmRSS"),
            "of that, anonymous": usage.memory_mib("RssAnon"),
            "peak memory per node, MiB": usage.memory_mib("VmHWM"),
            "loaded rooms": server.metric("rookery_muc_rooms"),
            "loaded accounts": server.metric("rookery_actors"),
        }
        self.record("idle after a restart", f"{memberships} memberships", figures)


def create_groups(server: GroupRookery, load: Load, rooms: dict[str, list[str]]) -> None:
    """Gives every account the push registration of the first, and creates each room as its first member."""
    with load.online(["user0"]):
        server.copy_records("user0", "user")
    for room, members in rooms.items():
        owner = load.connect(members[0])
        owner.create_groups({room: members})
        log_out(owner)
    load.await_idle()


def print_table(title: str, figures: dict[str, dict[str, list[float]]]) -> None:
    rows = {figure: [statistics.median(it) for it in columns.values()] for figure, columns in figures.items()}
    head = list(next(iter(figures.values())))
    if is_comparison := head == [GroupRookery.name, GroupEjabberd.name]:
        head.append(" / ".join(head))
        rows = {figure: [own, other, own / other if other else math.nan] for figure, (own, other) in rows.items()}
    lines = [[title, *head], ["---", *["---:"] * len(head)]]
    lines += [[figure, *map(show, values)] for figure, values in rows.items()]
    print("", *("| " + " | ".join(line) + " |" for line in lines), sep="\n")
    if is_comparison:
        cpu, size = ("met" if rows[it][-1] <= MAX_COST_RATIO else "missed" for it in [CPU, BYTES])
        print(f"\nGoal of at most {MAX_COST_RATIO} times ejabberd's cost: {cpu} for CPU time, {size} for bytes.")


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--binary", type=Path, default=BINARY, help="Rookery")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--nodes", type=int, choices=[1, 3], default=3, help="of Rookery; ejabberd has one")
    parser.add_argument("--repeats", type=positive, default=3, help="runs of each column")
    parser.add_argument("--members", type=positive, nargs="+", default=[50, 500, 5000], help="sizes of the groups")
    parser.add_argument("--recipients", type=positive, default=1000, help="messages times members in each run")
    parser.add_argument("--groups", type=positive, nargs="+", default=[5, 500], help="groups of a user who logs in")
    parser.add_argument("--memberships", type=positive, default=1_000_000, help="idle memberships")
    parser.add_argument("--json", type=Path, metavar="FILE", help="save the figures of every repeat")
    options = parser.parse_args()
    if not options.binary.is_file():
        parser.error(f"{options.binary} does not exist")
    if min(options.members) < 2:
        parser.error("a group needs at least two members")
    return options


def main() -> int:
    options, failures = parse(), []
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    print(conditions(), flush=True)
    with tempfile.TemporaryDirectory(prefix="groups-") as folder, replicated_postgres() as postgres:
        configure(postgres)
        benchmark = Benchmark(options, Path(folder), postgres)
        for part in (it for it in PARTS if it in options.parts):
            begun = time.monotonic()
            try:
                getattr(benchmark, part)()
            except (*LAUNCH_ERRORS, Failed, OSError) as error:
                failures.append(f"! {part} could not be measured: {error}")
            print(f"{part} took {time.monotonic() - begun:.0f} s\n", flush=True)
    for title, figures in sorted(benchmark.results.items()):
        print_table(title, figures)
    print("", *failures, sep="\n")
    if options.json:
        options.json.write_text(json.dumps(benchmark.results, indent=1) + "\n")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
