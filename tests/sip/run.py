#!/usr/bin/env python3
"""Tests the SIP gateway against Kamailio, baresip, linphone, SIPp and OpenSSL."""

import logging
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent))

from pykit.programs import redis_server  # noqa: E402
from pykit.runner import Suite, main  # noqa: E402

SUITE = Suite(
    HERE,
    programs=["baresip", "kamailio", "kamcmd", "linphonec", "openssl", "sipp", "stdbuf"],
    checks=[redis_server],
    jobs=2,
    slow_classes=["test_failover.NodeLoss"],
    # The SIP clients look for name servers and other interfaces, and open ports that cannot be configured.
    private_network=True,
)

if __name__ == "__main__":
    # Starting a program blocks the event loop for longer than asyncio's warning threshold.
    logging.getLogger("asyncio").setLevel(logging.ERROR)
    sys.exit(main(SUITE))
