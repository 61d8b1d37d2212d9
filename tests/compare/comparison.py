"""Plays a sequence on all servers in lockstep, and judges the differences by the table of deliberate ones."""

import re
import tomllib
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from itertools import count, product, repeat
from pathlib import Path

from pykit.stream import text

from compare.actions import Step, show, with_logins
from compare.facts import differences
from compare.play import Side
from compare.profiles import FOUR, WITNESS, Profile
from compare.servers import Deployment

TABLE = Path(__file__).with_name("deliberate.toml")
VARIABLES = ("USER", "CONTACT", "DEVICE", "ID")
USERS = (*FOUR, WITNESS)
DEVICES = ("phone", "tablet", "laptop")
#: Pauses before further barriers, in seconds, for as long as a step shows a difference.
PAUSES = (0, 0.02)
#: The pause after every step of a slow play.
SLOW_PAUSE = 0.03
#: ejabberd alone decides only about its own protocols. That leaves out presence, notices, the answer to a kick, and
#: the details of messages without a wrapper.
STANDARD_FACTS = re.compile(
    r"\S+ > ((order of )?presence |notice |answer to role |subject |(answer [^>]*> result )?(message|subject) [^>]*>)"
)


@dataclass(frozen=True)
class Deliberate:
    """An entry of the table. Its header explains the fields."""

    name: str
    reason: str
    fact: str
    step: str = ""
    history: str = ""
    state: str = ""
    profile: str = ""
    diverges: bool = False

    def matches(self, profile: str, line: str, step: str, history: str, state: str) -> bool:
        if self.profile not in ("", profile) or not _regex(self.fact).fullmatch(line):
            return False
        identifiers = re.findall(r"\bm\d+\b", line) if "ID" in self.fact else []
        for values in product(USERS, USERS, DEVICES, identifiers or [""]):
            context = zip((self.step, self.history, self.state), (step, history, state), strict=True)
            if _regex(self.fact, *values).fullmatch(line) and all(_regex(a, *values).search(b) for a, b in context):
                return True
        return False


@cache
def _regex(pattern: str, *values: str) -> re.Pattern[str]:
    """Replaces the variables with these values. Without values, they match any word."""
    for variable, value in zip(VARIABLES, values or repeat(r"\w+"), strict=False):
        pattern = pattern.replace(variable, value)
    return re.compile(pattern)


@dataclass(frozen=True)
class Finding:
    #: The steps up to the one that differs.
    steps: Sequence[Step]
    lines: Sequence[str]
    #: Whether only one peer has refused one of the steps' actions. The peers' states differ from there on.
    have_peers_split: bool = False

    def kinds(self) -> set[str]:
        return set(map(_kind, self.lines))


def _kind(line: str) -> str:
    """The line without names and numbers."""
    return re.sub(
        r"\b(alice|bob|carol|dave|erin|guest|phone|tablet|laptop|mood|keys|notes|blog|[abc]|m?\d+b?)\b", "*", line
    )


class Comparison:
    def __init__(self, servers: Sequence[Deployment]):
        self.servers = servers
        self.table = [Deliberate(**it) for it in tomllib.loads(TABLE.read_text())["difference"]]
        self.matches: Counter[str] = Counter()
        #: The number of actions that the last play compared.
        self.compared = 0
        #: Kinds that have been reported. A play continues after them.
        self.reported: set[str] = set()
        self._plays = count()
        self._threads = ThreadPoolExecutor(len(servers))

    def play(self, profile: Profile, steps: Sequence[Step], is_slow: bool = False, trace: int = 0) -> Finding | None:
        """Stops at the first step that differs. Prints the stanzas of the last `trace` steps."""
        servers = self.servers[:2] if profile.is_ejabberd_only else self.servers
        suffix = f".{next(self._plays)}x"
        sides = [Side(it, suffix, profile) for it in servers]
        steps = list(with_logins(steps))
        self.compared, have_peers_split = 0, False
        try:
            self._each(sides, Side.register)
            for index, step in enumerate(steps):
                self._each(sides, Side.play, step)
                if is_slow:
                    self._each(sides, Side.settle, SLOW_PAUSE)
                lines, entries = self._judge(profile, sides, steps[: index + 1])
                for pause in PAUSES:
                    if lines:
                        self._each(sides, Side.settle, pause)
                        lines, entries = self._judge(profile, sides, steps[: index + 1])
                if len(steps) - index <= trace:
                    print_stanzas(step, sides)
                self.matches.update(it.name for it in entries)
                self.compared += len(step.actions)
                have_peers_split |= sides[1].refusals() != sides[-1].refusals()
                if lines:
                    return Finding(steps[: index + 1], lines, have_peers_split)
                if any(it.diverges for it in entries):
                    return None
            return None
        except OSError as error:
            return Finding(steps, [f"a play failed: {error!r}"])
        finally:
            for side in sides:
                side.close()

    def _each(self, sides: Sequence[Side], method: Callable[..., None], *arguments: object) -> None:
        list(self._threads.map(lambda side: method(side, *arguments), sides))

    def _judge(
        self, profile: Profile, sides: Sequence[Side], steps: Sequence[Step]
    ) -> tuple[list[str], set[Deliberate]]:
        """Returns the last step's unexplained differences, and the entries that explain the others."""
        ours, *peers = (it.facts() for it in sides)
        lines, entries = [], set()
        context: tuple[str, str, str] | None = None
        for line in differences(ours, peers):
            if profile.is_ejabberd_only and STANDARD_FACTS.match(line):
                continue
            context = context or (str(steps[-1]), show(steps), sides[int(profile.is_ejabberd_only)].state())
            if entry := next((it for it in self.table if it.matches(profile.name, line, *context)), None):
                entries.add(entry)
            elif _kind(line) not in self.reported:
                lines.append(line)
        return lines, entries


def print_stanzas(step: Step, sides: Sequence[Side]) -> None:
    print(f"== {step}")
    for side in sides:
        if side.api:
            print(f"  {side.server.name}: {side.api}")
        for title, device in side.devices.items():
            for stanza in device.inbox:
                xml = re.sub(r' xmlns:\w+="[^"]*"|\bns\d+:', "", text(stanza))
                print(f"  {side.server.name}, {title}: {xml}")
