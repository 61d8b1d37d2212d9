"""A server that is alone, a cluster with PostgreSQL, and a Prometheus that watches them: all on loopback, for one test."""

import json
import math
import signal
import time
import urllib.parse
from datetime import datetime

import yaml
from pykit.postgres import Postgres
from pykit.processes import is_listening, wait_for
from pykit.rookery import DEFAULT_PORTS, LOCALHOST, Cluster, Rookery
from pykit.server import PASSWORD, Server
from sources import RULES

CLUSTER = 3


class Failed(Exception):
    """Something did not come up; the text says what, with the end of its log."""


def talk(server: Rookery) -> None:
    """Has some accounts of a server log in and send messages."""
    users = ["--users", "10"]
    server.ctl("user", "import", "-", stdin=server.ctl("bench", *users, "accounts"))
    server.ctl("bench", *users, "--server", server.address("c2s"), "--insecure", "--warm-up", "1", "--seconds", "3", "--settle", "1",
               "chat", "--rate", "100")


class Probe(Server):
    """`rookery check probe`, with a round every second."""

    ACCOUNTS = ("probe1@localhost", "probe2@localhost")

    def __init__(self, server: Rookery, address: str, *options: str):
        super().__init__()
        server.add_accounts(self.ACCOUNTS)
        accounts = self.write("accounts", "".join(f"{jid} {PASSWORD}\n" for jid in self.ACCOUNTS))
        self.arguments = [server.binary, "check", "probe", address, "--accounts", accounts, "--ca", server.development_ca, *options]

    def command_line(self) -> list:
        return [*self.arguments, "--interval=1", "--timeout=4", f"--listen=127.0.0.1:{self.ports['http']}"]

    def is_ready(self) -> bool:
        return is_listening(self.ports["http"])


class Prometheus(Server):
    moment: float | None = None

    def command_line(self) -> list[str]:
        return ["prometheus", "--config.file=prometheus.yaml", "--storage.tsdb.path=data",
                f"--web.listen-address=127.0.0.1:{self.ports['http']}"]

    def is_ready(self) -> bool:
        return is_listening(self.ports["http"]) and self.request("http", "GET", "/-/ready").status == 200

    def api(self, path: str) -> dict:
        status, _, body = self.request("http", "GET", f"/api/v1/{path}")
        if status != 200:
            raise Failed(f"{urllib.parse.unquote_plus(path)}: {body.decode()}")
        return json.loads(body)["data"]

    def watch(self, jobs: dict[str, list[Rookery]], probes: dict[str, Probe], rules=RULES, backup_ages: dict[str, int] = {}) -> None:
        """Starts Prometheus for these servers and their probes."""
        self.servers = [server for servers in jobs.values() for server in servers]
        declared = self.directory / "expected.yaml"
        expected = [{"record": "job:rookery_nodes:expected", "expr": f"vector({len(servers)})", "labels": {"job": job}}
                    for job, servers in jobs.items()]
        expected += [{"record": "job:rookery_backup_max_age:seconds", "expr": f"vector({backup_ages.get(job, 129600)})", "labels": {"job": job}}
                     for job in jobs]
        declared.write_text(yaml.safe_dump({"groups": [{"name": "expected", "rules": expected}]}))
        settings = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(path) for path in (*rules, declared)],
            "scrape_configs": [{"job_name": job, "static_configs": [{"targets": [server.address("ops") for server in servers]}]}
                               for job, servers in jobs.items()],
        }
        settings["scrape_configs"] += [{"job_name": f"{job}-probe", "static_configs": [{"targets": [f"127.0.0.1:{probe.ports['http']}"]}],
                                        "metric_relabel_configs": [{"target_label": "job", "replacement": job}]}
                                       for job, probe in probes.items()]
        self.write("prometheus.yaml", yaml.safe_dump(settings))
        self.start()
        wait_for(lambda: len(self.ask("up == 1")) >= len(self.servers), "Prometheus to reach all servers")

    def freeze(self) -> None:
        """Makes all queries refer to one moment, and stops the servers, the scrapes and the rules, which only cost CPU time then.

        The moment follows a period in which no scrape failed: on a busy machine, one can miss its timeout of a second.
        """
        end = time.monotonic() + 30
        while True:
            since = time.time()
            self.next_round("targets", "activeTargets", "lastScrape", end)
            # Twice, because one group reads what another one records.
            for _ in range(2):
                self.next_round("rules", "groups", "lastEvaluation", end)
            moment = time.time()
            # A sample has the time at which its scrape began.
            self.next_round("targets", "activeTargets", "lastScrape", end)
            if not self.ask(f"min_over_time(up[{math.ceil((time.time() - since) * 1000)}ms]) == 0"):
                break
        self.moment = moment
        self.write("prometheus.yaml", "{}")
        self.child.send_signal(signal.SIGHUP)
        for server in self.servers:
            server.kill()

    def next_round(self, path: str, key: str, last: str, end: float) -> None:
        """Waits until Prometheus has gone through all of its targets or rule groups again."""
        since = datetime.now().astimezone()
        while any(datetime.fromisoformat(each[last]) < since for each in self.api(path)[key]):
            if time.monotonic() > end:
                raise Failed(f"Prometheus does not get through its {path} without a failed scrape")
            time.sleep(0.3)

    def ask(self, expression: str) -> list[dict]:
        """What Prometheus answers."""
        query = urllib.parse.urlencode({"query": expression, "time": self.moment or time.time()})
        return self.api(f"query?{query}")["result"]


def server(more: str) -> Rookery:
    return Rookery(config=LOCALHOST + more, listeners=DEFAULT_PORTS)


def cluster(postgres: Postgres, more: str = "") -> Cluster:
    """Nodes that share a PostgreSQL, and the development certificate of the first."""
    first, *others = nodes = [server(more + "[shutdown]\ngrace_seconds = 0") for _ in range(CLUSTER)]
    for node in others:
        node.override({"tls.certificate": first.data / "tls/certificate.pem", "tls.key": first.data / "tls/key.pem"})
    return Cluster(nodes, postgres.rookery_settings())
