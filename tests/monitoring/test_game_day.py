"""The health names each outage that users notice, and an alert with its runbook fires. Daily life fires none."""

import contextlib
import json
import select
import socket
import socketserver
import ssl
import tempfile
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

import yaml
from live import Probe, Prometheus, cluster
from outages import OUTAGES, USERS, BackupsStopped, attempt, repeat
from pykit.client import Client
from pykit.postgres import Postgres
from pykit.processes import wait_for
from sources import ALERT_PAGES, RULES

#: The alerts whose waits the test shortens, in seconds.
WAITS = {"RookeryServiceDegraded": 2, "RookeryProbeFailing": 15, "RookeryBackupTooOld": 2}


def watch(stack, jobs, probes, short_backups=()):
    folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    for path in RULES:
        content = yaml.safe_load(path.read_text())
        for rule in (it for group in content["groups"] for it in group["rules"] if it.get("alert") in WAITS):
            rule["for"], rule["expr"] = f"{WAITS[rule['alert']]}s", rule["expr"].replace("[3m]", "[15s]")
        (folder / path.name).write_text(yaml.safe_dump(content))
    prometheus = Prometheus()
    stack.callback(prometheus.close)
    prometheus.watch(jobs, probes, sorted(folder.iterdir()), dict.fromkeys(short_backups, 5))
    return prometheus


def firing(prometheus, job):
    return [it["metric"] for it in prometheus.ask(f'ALERTS{{alertstate="firing",job="{job}"}}')]


def health(node):
    return json.loads(node.ctl("--output", "json", "node", "health"))


class Balancer(socketserver.ThreadingTCPServer):
    """Passes each connection to the next node that accepts it."""

    daemon_threads = True

    def __init__(self, nodes):
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.nodes = list(nodes)

    def finish_request(self, request, _):
        self.nodes = self.nodes[1:] + self.nodes[:1]
        node = next((it for it in self.nodes if it.is_ready()), self.nodes[0])
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", node.ports["c2s"])) as server:
            while True:
                for ready in select.select([request, server], [], [])[0]:
                    if not (data := ready.recv(65536)):
                        return
                    (server if ready is request else request).sendall(data)


class GameDay(unittest.TestCase):
    def test_each_outage_is_named_and_alerted(self):
        stack = self.enterContext(ExitStack())
        outages = {kind.__name__: kind(stack) for kind in OUTAGES}
        probes = {job: it.probe for job, it in outages.items() if it.probe}
        prometheus = watch(stack, {job: [it.node] for job, it in outages.items()}, probes, [BackupsStopped.__name__])
        for job in probes:
            wait_for(lambda job=job: len(prometheus.ask(f'rookery_probe_success{{job="{job}"}} == 1')) == 4, job, 60)
        pool, is_over = stack.enter_context(ThreadPoolExecutor(len(outages))), threading.Event()
        stack.callback(is_over.set)
        for outage in outages.values():
            outage.begin()
        users = [pool.submit(repeat, it.use, is_over.is_set) for it in outages.values()]
        deadline = time.monotonic() + 150
        for job, outage in outages.items():
            with self.subTest(job):
                self.check(prometheus, job, outage, deadline)
        is_over.set()
        for user in users:
            user.result()

    def check(self, prometheus, job, outage, deadline):
        def wait_for_alert(**labels):
            while not any(labels.items() <= it.items() for it in firing(prometheus, job)):
                self.assertLess(time.monotonic(), deadline, f"no alert {labels}")
                time.sleep(0.5)

        fault = {"service": outage.service, "cause": outage.cause}
        wait_for_alert(alertname=outage.alert, **(fault if outage.alert == "RookeryServiceDegraded" else {}))
        if outage.step:
            wait_for_alert(alertname="RookeryProbeFailing", step=outage.step)
            self.assertIn(f"{outage.step} fails: ", outage.probe.output())
        report = health(outage.node)
        (state,) = [it for it in report["services"] if fault.items() <= it.items()]
        self.assertEqual((state["state"], state["nodes"]), ("degraded", [1]))
        self.assertTrue(any(state["detail"] in it and state["since"] in it for it in report["problems"]), report)
        self.assertIn(
            f"| `{outage.service}` | `{outage.cause}` |", (ALERT_PAGES / "RookeryServiceDegraded.md").read_text()
        )
        if outage.cause != "store":
            self.assertTrue(outage.node.is_ready())


class DailyLife(unittest.TestCase):
    def test_a_rollout_and_bad_clients_fire_nothing(self):
        stack = self.enterContext(ExitStack())
        group = stack.enter_context(cluster(stack.enter_context(Postgres())))
        first = group.nodes[0]
        group.wait_for_voters()
        first.add_accounts(USERS)
        balancer = stack.enter_context(Balancer(group.nodes))
        threading.Thread(target=balancer.serve_forever).start()
        stack.callback(balancer.shutdown)
        probe = stack.enter_context(Probe(first, f"127.0.0.1:{balancer.server_address[1]}", "--skip=upload"))
        prometheus = watch(stack, {"cluster": group.nodes}, {"cluster": probe})

        def misbehave():
            attempt(first, USERS[0], "a wrong password")
            for _ in range(5):
                with contextlib.suppress(OSError):
                    Client(first.ports["c2s_tls"], USERS[1], ssl.create_default_context())
            time.sleep(3)

        is_over = threading.Event()
        bad_clients = stack.enter_context(ThreadPoolExecutor(1)).submit(repeat, misbehave, is_over.is_set)
        stack.callback(is_over.set)
        for node in reversed(group.nodes):
            time.sleep(8)
            node.shut_down()
            group.start()
            group.wait_for_voters()
        time.sleep(20)
        is_over.set()
        bad_clients.result()
        self.assertEqual(prometheus.ask('max_over_time(ALERTS{alertstate="firing"}[10m])'), [])
        self.assertEqual(prometheus.ask("max_over_time(rookery_service_degraded[10m]) > 0"), [])
        self.assertIn("all is well", first.ctl("cluster", "check"))
        self.assertTrue(prometheus.ask('rookery_probe_steps_total{step="room",result="ok"} > 20'))

        self.assertEqual(probe.shut_down(), 0)
        for account in Probe.ACCOUNTS:
            self.assertEqual(json.loads(first.ctl("--output", "json", "message", "find", account))["messages"], [])
        self.assertNotIn("probe", first.ctl("room", "list"))


if __name__ == "__main__":
    unittest.main()
