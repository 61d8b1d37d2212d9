#!/usr/bin/env python3
"""Tests federation with Rookery, Prosody, ejabberd and scripted peers."""

import logging
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent))

from pykit.programs import ejabberd_libraries, redis_server  # noqa: E402
from pykit.runner import Suite, main  # noqa: E402

SUITE = Suite(
    HERE,
    programs=["erl", "mount", "openssl", "prosody"],
    checks=[ejabberd_libraries, redis_server],
    jobs=4,
    slow_classes=["test_cluster.Nodes", "test_clusters.Clusters", "test_strangers.Strangers"],
    # The name server of Prosody and ejabberd needs port 53, and a domain without SRV records needs port 5269.
    private_network=True,
)

if __name__ == "__main__":
    # Starting a program blocks the event loop for longer than asyncio's warning threshold.
    logging.getLogger("asyncio").setLevel(logging.ERROR)
    sys.exit(main(SUITE))
