"""XMPP clients that resume their streams and account for every message, and a mock SIP proxy."""

import sys
from pathlib import Path

# For `pykit`. The suite's sandbox and the unit tests do not pass through `run.py`.
sys.path.append(str(Path(__file__).resolve().parents[2]))
