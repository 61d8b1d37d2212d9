#!/usr/bin/env python3
"""Tests the SIP gateway against Kamailio, baresip, linphone, SIPp and OpenSSL.

The server binary is $ROOKERY, or target/debug/rookery. Arguments go to unittest, for example `-v -k Tls`.
"""

import logging
import os
import subprocess
import sys
import unittest
from pathlib import Path

# The SIP clients look for name servers and other interfaces, so the tests get a network with only loopback. The PID
# namespace ends all programs if the run is interrupted.
UNSHARE = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child"]
# linphone drops its dialogs after five seconds unless there is a default route. This one leads nowhere.
NETWORK = "ip link set lo up && ip address add 192.0.2.1/32 dev lo && ip route add default dev lo src 192.0.2.1"
LOOPBACK_ONLY = [*UNSHARE, "sh", "-c", f'{NETWORK} && exec "$@"', "sh"]
ISOLATED = "SIP_TESTS_ISOLATED"


def isolate() -> None:
    """Restarts this script in namespaces of its own, if the system allows that."""
    if ISOLATED not in os.environ and subprocess.run([*LOOPBACK_ONLY, "true"], capture_output=True).returncode == 0:
        os.execvpe("unshare", [*LOOPBACK_ONLY, sys.executable, *sys.argv], os.environ | {ISOLATED: "1"})


if __name__ == "__main__":
    os.environ["PATH"] += ":/usr/sbin"
    isolate()
    sys.dont_write_bytecode = True
    # Starting a program blocks the event loop for longer than asyncio's warning threshold.
    logging.getLogger("asyncio").setLevel(logging.ERROR)
    unittest.main(None, argv=[sys.argv[0], "discover", "-s", str(Path(__file__).resolve().parent), *sys.argv[1:]])
