"""Splits the CPU time of a `rookery bench` run, which reports one sum, between process trees."""

import os
import subprocess
import time
from contextlib import suppress
from dataclasses import dataclass

from servers import cpu_seconds

SAMPLE_SECONDS = 0.25
#: After its measurement, the generator waits about this long for the last deliveries.
TAIL_SECONDS = 0.5


@dataclass(frozen=True)
class Sample:
    time: float
    open_files: int
    cpu: dict[str, float]


def cpu_shares(generator: subprocess.Popen[str], pids: dict[str, int], seconds: int) -> dict[str, float]:
    """Waits for the generator, and returns each tree's share of the last `seconds` before the clients logged out."""
    samples = []
    while generator.poll() is None:
        # The directory of a process that has just exited belongs to root.
        with suppress(PermissionError):
            open_files = len(os.listdir(f"/proc/{generator.pid}/fd"))
            samples.append(Sample(time.monotonic(), open_files, {name: cpu_seconds(it) for name, it in pids.items()}))
        time.sleep(SAMPLE_SECONDS)
    # A few clients are always between two connections.
    connected = 0.95 * max((it.open_files for it in samples), default=0)
    end = max((it.time for it in samples if it.open_files >= connected), default=0) - TAIL_SECONDS
    window = [it.cpu for it in samples if end - seconds <= it.time <= end]
    used = {name: window[-1][name] - window[0][name] for name in pids if window}
    total = sum(used.values())
    return {name: it / total for name, it in used.items() if total}
