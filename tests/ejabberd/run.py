#!/usr/bin/env python3
"""Plays the same MUC/Sub scenes and API calls on Debian's ejabberd 23.01 and on Rookery, and compares the answers."""

import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent))

from pykit.programs import ejabberd_libraries  # noqa: E402
from pykit.runner import Suite, main  # noqa: E402

SUITE = Suite(
    HERE, programs=["erl", "openssl"], checks=[lambda: ejabberd_libraries("23.01")], jobs=3, private_network=True
)

if __name__ == "__main__":
    sys.exit(main(SUITE))
