"""What a step may cause, and the verdict on what it did cause."""

from dataclasses import dataclass, field

from clients.ledger import Tally
from pod_watch import Observation

READY_LIMIT = 10
# Below the time in which the cluster declares a silent node dead, so an orderly step cannot pass by that path.
PAUSE_LIMIT = 15


@dataclass(frozen=True)
class Expect:
    """The defaults describe an orderly step of a three-pod release."""

    pods: int = 3
    """Pods that serve after the step."""
    down: int = 0
    """Members that the cluster lists as down after the step."""
    available: int = 2
    """Pods that are ready at every moment of the step."""
    outage: bool = False
    """Whether messages may stop for longer than PAUSE_LIMIT."""
    bounces: bool = False
    crash: bool = False
    """Whether containers may restart, resumptions may fail and messages may be redelivered."""
    slow_start: bool = False
    """Whether pods may need longer than READY_LIMIT."""
    longest_away: float | None = None
    """Seconds within which every disconnected client must have resumed."""
    unreachable: str | None = None
    """A pod that Kubernetes may still report as ready, although it is cut off."""


@dataclass
class Step:
    scenario: str
    name: str
    seconds: float = 0
    seconds_to_ready: list[float] = field(default_factory=list)
    tally: Tally | None = None
    problems: list[str] = field(default_factory=list)


def pod_problems(observation: Observation, expect: Expect) -> list[str]:
    problems = []
    if observation.fewest_available < expect.available:
        problems.append(f"only {observation.fewest_available} pods were ready at one time, not {expect.available}")
    if observation.restarted and not expect.crash:
        problems.append(f"containers restarted in {', '.join(sorted(observation.restarted))}")
    for start in observation.starts:
        if start.seconds_to_ready > READY_LIMIT and not expect.slow_start:
            problems.append(f"{start.pod} was not ready for {start.seconds_to_ready:.0f} s after its container started")
    return problems


def message_problems(tally: Tally, expect: Expect) -> list[str]:
    forbidden = {"lost messages": tally.lost, "duplicates": tally.duplicated, "reordered messages": tally.reordered}
    if not expect.bounces:
        forbidden["bounces"] = tally.bounced
    if not expect.crash:
        forbidden["redeliveries"] = tally.redelivered
        forbidden["failed resumptions"] = tally.failed_resumptions
    problems = [f"{count} {name}" for name, count in forbidden.items() if count]
    if tally.longest_pause > PAUSE_LIMIT and not expect.outage:
        problems.append(f"a client received nothing for {tally.longest_pause:.1f} s")
    if expect.longest_away and tally.longest_away > expect.longest_away:
        problems.append(f"a client was away for {tally.longest_away:.1f} s")
    return problems
