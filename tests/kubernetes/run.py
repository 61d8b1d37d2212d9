#!/usr/bin/env python3
"""Runs the chart and the server on a Kubernetes cluster that is built for this run. Needs root."""

import argparse
import os
import pickle
import shutil
import signal
import sys
import tempfile
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

import binaries
import sandbox
from cluster import images
from cluster.stores import STORES
from commands import Failure, log, require, run
from pykit import programs
from scenarios import SCENARIOS
from settings import SUITE, TOOLS, Settings

# Each wait has its own deadline. This one stops a suite that hangs nevertheless.
TIMEOUT_PER_SCENARIO = 1200
PROGRAMS = ["apt-get", "cc", "git", "ip", "ldd", "nft", "nsenter", "openssl", "setpriv", "strip", "umoci", "unshare"]


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_arguments() -> argparse.Namespace:
    listing = "\n".join(
        f"  {name:22}{scenario.run.__doc__}" + (f" Always on {scenario.store}." if scenario.store else "")
        for name, scenario in SCENARIOS.items()
    )
    parser = argparse.ArgumentParser(
        description=__doc__, epilog=f"scenarios:\n{listing}", formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("scenarios", nargs="*", metavar="SCENARIO", help="default: all")
    add("--store", action="append", choices=STORES, help="repeat it to run the scenarios on both (postgres)")
    add("--parallel", action="store_true", help="test the stores at the same time")
    add(
        "--binary",
        type=Path,
        default=os.environ.get("ROOKERY") or None,
        help="the server; default: $ROOKERY, or build the release binary",
    )
    add("--previous-binary", type=Path, help="the server of the previous release; default: build it from git")
    add("--repeat", type=positive, default=1, metavar="N", help="run each scenario N times")
    add("--clients", type=positive, default=24, metavar="N", help="clients, each sending 4 messages a second (24)")
    add("--set", action="append", default=[], metavar="KEY=VALUE", help="an additional value for the chart")
    add("--keep-logs", action="store_true", help="keep the logs even if all scenarios pass")
    arguments = parser.parse_intermixed_args()
    if unknown := [name for name in arguments.scenarios if name not in SCENARIOS]:
        parser.error(f"unknown scenario {unknown[0]}; --help lists the scenarios")
    arguments.scenarios = arguments.scenarios or [name for name, scenario in SCENARIOS.items() if not scenario.store]
    if arguments.parallel and (exclusive := [name for name in arguments.scenarios if SCENARIOS[name].exclusive]):
        parser.error(f"--parallel is not possible with {', '.join(exclusive)}")
    for binary in (arguments.binary, arguments.previous_binary):
        if binary and not (binary.is_file() and os.access(binary, os.X_OK)):
            parser.error(f"{binary} is not an executable file")
    return arguments


def plan(scenarios: list[str], stores: list[str]) -> dict[str, list[str]]:
    """Returns the scenarios to run on each store."""
    by_store: dict[str, list[str]] = {}
    for name in scenarios:
        scenario = SCENARIOS[name]
        selected = stores if scenario.clustered else stores[:1]
        for store in [scenario.store] if scenario.store else dict.fromkeys(selected):
            by_store.setdefault(store, []).append(name)
    return by_store


def prepare_images(arguments: argparse.Namespace, settings: Settings) -> None:
    programs.require(PROGRAMS + (["redis-cli"] if "redis" in settings.plan else []))
    finders = {"postgres": programs.postgres_directory, "redis": programs.redis_server}
    store_programs = {store: finders[store]() for store in settings.plan}
    servers = {images.CURRENT_TAG: (arguments.binary or binaries.build_current()).absolute()}
    if any(SCENARIOS[name].needs_previous for name in arguments.scenarios):
        binaries.export_previous(settings.state / "previous", "helm/rookery")
        servers[images.PREVIOUS_TAG] = (arguments.previous_binary or binaries.build_previous()).absolute()
        versions = {run(binary, "version") for binary in servers.values()}
        require(len(versions) == 2, "the upgrade would start and end with the same server")
    log("building the images")
    images.build_all(settings.images, servers, store_programs)


def main() -> int:
    arguments = parse_arguments()
    programs.extend_path()
    require(os.geteuid() == 0, "root is required to create namespaces and run containers")
    require((TOOLS / "conda/bin/kubelet").exists(), "Kubernetes is missing; install it with: .ci/setup kubernetes")
    for number in sandbox.STOP_SIGNALS:
        signal.signal(number, lambda received, _: sys.exit(128 + received))

    with tempfile.TemporaryDirectory(prefix="rookery-kubernetes-") as directory:
        state = Path(directory)
        settings = Settings(
            plan=plan(arguments.scenarios, arguments.store or ["postgres"]),
            parallel=arguments.parallel,
            repeat=arguments.repeat,
            clients=arguments.clients,
            helm_values=arguments.set,
            state=state,
            logs=TOOLS / "logs" / f"{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}-{os.getpid()}",
        )
        prepare_images(arguments, settings)
        settings.logs.mkdir(parents=True)
        (state / "settings").write_bytes(pickle.dumps(settings))
        timeout = TIMEOUT_PER_SCENARIO * sum(map(len, settings.plan.values())) * settings.repeat
        status = sandbox.run([sys.executable, "-B", SUITE / "suite.py", state / "settings"], state, timeout)

    if status == 0 and not arguments.keep_logs:
        shutil.rmtree(settings.logs)
    else:
        log(f"the logs of all pods and Kubernetes components are in {settings.logs}")
    return status


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (Failure, programs.Missing) as failure:
        sys.exit(f"Kubernetes tests: {failure}")
