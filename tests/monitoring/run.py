#!/usr/bin/env python3
"""Checks the rules, dashboards and alert pages. It needs promtool, Helm, PyYAML and a built `rookery`, or one that ROOKERY names."""

import shutil
import sys
import unittest
from pathlib import Path

sys.dont_write_bytecode = True

if __name__ == "__main__":
    if shutil.which("promtool") is None:
        sys.exit("promtool is missing: it is in the Debian package prometheus")
    try:
        import yaml  # noqa: F401
    except ImportError:
        sys.exit("PyYAML is missing: it is in the Debian package python3-yaml")
    from catalogue import program
    program()
    result = unittest.TextTestRunner().run(unittest.defaultTestLoader.discover(str(Path(__file__).resolve().parent)))
    sys.exit(not result.wasSuccessful())
