#!/usr/bin/env python3
"""Fills Debian's ejabberd and Prosody through clients, imports their data, and compares the servers' answers."""

import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent))

from pykit.programs import ejabberd_libraries, postgres_directory  # noqa: E402
from pykit.runner import Suite, main  # noqa: E402

SUITE = Suite(
    HERE,
    programs=["erl", "openssl", "prosody", "prosody-migrator"],
    checks=[lambda: ejabberd_libraries("23.01"), postgres_directory],
    jobs=3,
    slow_classes=["test_ejabberd.NewSchemaToCluster", "test_ejabberd.Mnesia"],
    private_network=True,
)

if __name__ == "__main__":
    sys.exit(main(SUITE))
