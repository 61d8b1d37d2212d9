#!/usr/bin/env python3
"""Tests the alert rules, dashboards and runbooks, and the commands of the on-call page."""

import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
sys.path.append(str(HERE.parent))

from pykit.programs import postgres_directory  # noqa: E402
from pykit.runner import Suite, main  # noqa: E402

SUITE = Suite(
    HERE,
    programs=["helm", "prometheus", "promtool"],
    checks=[postgres_directory],
    jobs=2,
    slow_classes=["test_game_day.GameDay", "test_game_day.DailyLife", "test_on_call.OnCall", "test_live.Live"],
)

if __name__ == "__main__":
    sys.exit(main(SUITE))
