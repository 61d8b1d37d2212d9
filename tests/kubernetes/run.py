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

import binaries
import sandbox
from cluster import images
from commands import Failure, log, require
from scenarios import SCENARIOS
from settings import SUITE, TOOLS, Settings

# Each wait has its own deadline. This one stops a suite that hangs nevertheless.
TIMEOUT_PER_SCENARIO = 1200


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_arguments() -> argparse.Namespace:
    listing = "\n".join(f"  {name:22}{scenario.run.__doc__}" for name, scenario in SCENARIOS.items())
    parser = argparse.ArgumentParser(
        description=__doc__, epilog=f"scenarios:\n{listing}", formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("scenarios", nargs="*", metavar="SCENARIO", help="default: all")
    add("--binary", type=Path, help="the server; default: build the release binary")
    add("--previous-binary", type=Path, help=f"the server at {binaries.PREVIOUS}; default: build it from git")
    add("--repeat", type=positive, default=1, metavar="N", help="run each scenario N times")
    add("--clients", type=positive, default=24, metavar="N", help="clients, each sending 4 messages a second (24)")
    add("--set", action="append", default=[], metavar="KEY=VALUE", help="an additional value for the chart")
    add("--keep-logs", action="store_true", help="keep the logs even if all scenarios pass")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.scenarios if name not in SCENARIOS]:
        parser.error(f"unknown scenario {unknown[0]}; --help lists the scenarios")
    for binary in (arguments.binary, arguments.previous_binary):
        if binary and not (binary.is_file() and os.access(binary, os.X_OK)):
            parser.error(f"{binary} is not an executable file")
    return arguments


def prepare_images(arguments: argparse.Namespace, settings: Settings) -> None:
    servers = {images.CURRENT_TAG: arguments.binary or binaries.build_current()}
    if any(SCENARIOS[name].needs_previous for name in settings.scenarios):
        binaries.export_previous(settings.state / "previous", "helm/rookery")
        servers[images.PREVIOUS_TAG] = arguments.previous_binary or binaries.build_previous()
    log("building the images")
    images.build_all(settings.images, servers)


def main() -> int:
    arguments = parse_arguments()
    require(os.geteuid() == 0, "root is required to create namespaces and run containers")
    require((TOOLS / "conda/bin/kubelet").exists(), "Kubernetes is missing; install it with: .ci/setup kubernetes")
    for number in sandbox.STOP_SIGNALS:
        signal.signal(number, lambda received, _: sys.exit(128 + received))

    with tempfile.TemporaryDirectory(prefix="rookery-kubernetes-") as directory:
        state = Path(directory)
        settings = Settings(
            scenarios=arguments.scenarios or list(SCENARIOS),
            repeat=arguments.repeat,
            clients=arguments.clients,
            helm_values=arguments.set,
            state=state,
            logs=TOOLS / "logs" / f"{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}-{os.getpid()}",
        )
        prepare_images(arguments, settings)
        settings.logs.mkdir(parents=True)
        (state / "settings").write_bytes(pickle.dumps(settings))
        timeout = TIMEOUT_PER_SCENARIO * len(settings.scenarios) * settings.repeat
        status = sandbox.run([sys.executable, "-B", SUITE / "suite.py", state / "settings"], state, timeout)

    if status == 0 and not arguments.keep_logs:
        shutil.rmtree(settings.logs)
    else:
        log(f"the logs of all pods and Kubernetes components are in {settings.logs}")
    return status


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failure as failure:
        sys.exit(f"Kubernetes tests: {failure}")
