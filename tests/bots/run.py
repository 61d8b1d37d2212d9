#!/usr/bin/env python3
"""Tests bots and gateways: prometheus-xmpp-alerts, biboumi and slidge."""

import logging
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent))

from pykit.runner import Suite, main  # noqa: E402

SUITE = Suite(
    HERE,
    programs=["biboumi", "mount", "ngircd", "openssl", "prometheus-xmpp-alerts"],
    # The programs connect to the default ports.
    private_network=True,
)

if __name__ == "__main__":
    # Starting a program blocks the event loop for longer than asyncio's warning threshold.
    logging.getLogger("asyncio").setLevel(logging.ERROR)
    sys.exit(main(SUITE))
