#!/usr/bin/env python3
"""Builds the manual, and reads it offline in Chromium."""

import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent))

from pykit.programs import ROOT, Missing  # noqa: E402
from pykit.runner import Suite, main  # noqa: E402


def require_puppeteer() -> None:
    if not (ROOT / "target/node/node_modules/puppeteer-core").is_dir():
        raise Missing("puppeteer-core is not installed in target/node: run `make test-manual`")


SUITE = Suite(
    HERE,
    programs=["chromium", "lychee", "mdbook", "mdbook-mermaid", "node"],
    checks=[require_puppeteer],
    jobs=2,
    slow_classes=["test_site.Site"],
)

if __name__ == "__main__":
    sys.exit(main(SUITE))
