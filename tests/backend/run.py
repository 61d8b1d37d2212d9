#!/usr/bin/env python3
"""Runs the example backend of deploy/backend with three nodes on PostgreSQL."""

import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent))

from pykit.runner import Suite, main  # noqa: E402

if __name__ == "__main__":
    sys.exit(main(Suite(HERE)))
