"""Starts the cluster and runs the scenarios. `run.py` starts this inside the sandbox."""

import pickle
import sys
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import report
from cluster import nodes, volumes
from cluster.control_plane import ControlPlane
from cluster.stores import STORES
from commands import Failure, log
from context import Context
from scenarios import SCENARIOS
from settings import Settings


@dataclass(frozen=True)
class Verdict:
    scenario: str
    passed: bool
    seconds: float

    def __str__(self) -> str:
        return f"{self.scenario}: {'passed' if self.passed else 'FAILED'} in {self.seconds:.0f} s"


def start_cluster(settings: Settings) -> list[Context]:
    """Returns one context for each store."""
    count = max(SCENARIOS[name].nodes for names in settings.plan.values() for name in names)
    log(f"starting Kubernetes with {count} nodes")
    control_plane = ControlPlane(settings)
    control_plane.start()
    started = nodes.start(count, control_plane, settings)
    log(f"starting {' and '.join(settings.plan)}")
    stores = [STORES[name](settings.state) for name in settings.plan]
    for _ in stores:
        volumes.provision(settings.volumes)
    with ThreadPoolExecutor() as executor:
        list(executor.map(lambda store: store.install(), stores))
    return [Context(settings, control_plane.api, started, store) for store in stores]


def run_scenario(context: Context, name: str) -> bool:
    first_step = len(context.steps)
    try:
        SCENARIOS[name].run(context)
        return True
    except Exception as error:
        log(f"{context.scenario} FAILED: {error if isinstance(error, Failure) else traceback.format_exc()}")
        context.reusable = False
        if len(context.steps) > first_step:
            report.print_clients(context.steps[-1])
        report.print_cluster(context.release, context.settings.logs)
        return False
    finally:
        context.stop_load()


def run_scenarios(context: Context) -> list[Verdict]:
    """Runs the scenarios that are planned for the store of this context."""
    settings = context.settings
    verdicts = []
    for name in settings.plan[context.store.name]:
        title = f"{name} on {context.store.name}" if SCENARIOS[name].clustered else name
        for repetition in range(1, settings.repeat + 1):
            context.scenario = title if settings.repeat == 1 else f"{title} {repetition}"
            started = time.monotonic()
            passed = run_scenario(context, name)
            verdicts.append(Verdict(context.scenario, passed, time.monotonic() - started))
            log(str(verdicts[-1]))
    return verdicts


def main(settings: Settings) -> int:
    try:
        contexts = start_cluster(settings)
    except Failure as failure:
        log(f"the cluster did not start: {failure}")
        report.print_cluster(None, settings.logs)
        return 1

    verdicts: list[Verdict] = []
    if settings.parallel:
        with ThreadPoolExecutor() as executor:
            verdicts = [verdict for of_store in executor.map(run_scenarios, contexts) for verdict in of_store]
    else:
        for context in contexts:
            verdicts += run_scenarios(context)
            if context is not contexts[-1]:
                context.remove_release()
    report.print_table([step for context in contexts for step in context.steps])
    print(*verdicts, sep="\n", flush=True)
    return 0 if all(verdict.passed for verdict in verdicts) else 1


if __name__ == "__main__":
    sys.exit(main(pickle.loads(Path(sys.argv[1]).read_bytes())))
