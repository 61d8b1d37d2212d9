#!/usr/bin/env python3
"""Logs in and sends a message with the XMPP libraries of Debian 12."""

import logging
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent))

from pykit.runner import Suite, main  # noqa: E402

SUITE = Suite(
    HERE,
    programs=["c++", "cc", "chromium", "go", "mount", "openssl", "perl", "pkg-config", "ruby"],
    # The programs connect to the default ports.
    private_network=True,
)

if __name__ == "__main__":
    # Starting a program blocks the event loop for longer than asyncio's warning threshold.
    logging.getLogger("asyncio").setLevel(logging.ERROR)
    sys.exit(main(SUITE))
