"""Starts the cluster and runs the scenarios. `run.py` starts this inside the sandbox."""

import pickle
import sys
import time
import traceback
from pathlib import Path

import report
from cluster import nodes, redis, volumes
from cluster.control_plane import ControlPlane
from commands import Failure, log
from context import Context
from scenarios import SCENARIOS
from settings import Settings


def start_cluster(settings: Settings) -> Context:
    count = max(SCENARIOS[name].nodes for name in settings.scenarios)
    log(f"starting Kubernetes with {count} nodes")
    control_plane = ControlPlane(settings)
    control_plane.start()
    started = nodes.start(count, control_plane, settings)
    log("starting Redis")
    volumes.provision(settings.volumes)
    redis.install()
    return Context(settings, control_plane.api, started)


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


def main(settings: Settings) -> int:
    try:
        context = start_cluster(settings)
    except Failure as failure:
        log(f"the cluster did not start: {failure}")
        report.print_cluster(None, settings.logs)
        return 1

    verdicts = []
    passed = True
    for name in settings.scenarios:
        for repetition in range(1, settings.repeat + 1):
            context.scenario = name if settings.repeat == 1 else f"{name} {repetition}"
            started = time.monotonic()
            ok = run_scenario(context, name)
            passed &= ok
            verdicts.append(f"{context.scenario}: {'passed' if ok else 'FAILED'} in {time.monotonic() - started:.0f} s")
            log(verdicts[-1])
    report.print_table(context.steps)
    print("\n".join(verdicts), flush=True)
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main(pickle.loads(Path(sys.argv[1]).read_bytes())))
