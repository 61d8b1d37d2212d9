"""Fills one old server, imports it, and compares the answers of both servers."""

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any

from pykit.rookery import Rookery

from compare.actions import SUFFIX, Step, jid, show
from compare.comparison import Deliberate, print_stanzas
from compare.facts import OWN_ID, differences
from compare.imports.group import Group
from compare.imports.old_servers import OldServer
from compare.imports.sequences import LAST_JOIN, PROFILES, filling, questions, with_stranger
from compare.profiles import FOUR
from compare.servers import Deployment

PARTIAL_SUCCESS = 5
#: The questions may miss these losses: the old server can hide the messages too, and only some SASL mechanisms fail.
UNSEEN = ("old messages of rooms whose archive is off", "accounts with two different passwords")
#: Facts that depend on the server, and not on its data: the fields of its forms, its answers to presence probes, a
#: room's own presence, optional names, and the time and id of a subject.
BEHAVIOUR = re.compile(
    r".* > (<field \S+>|iq roster query \S+|presence (unavailable|error) from \w+@localhost"
    r"|presence \w+ from room@[\w.]+|<identity> > name|<item room@\S+> > name|subject m\d+ from \S+ > (<delay>|id))"
    r": (extra|missing)"
)


@dataclass
class Installation:
    old: OldServer
    random: Random
    table: Sequence[Deliberate]
    trace: str = ""
    #: Replaces the generated sequences, by profile.
    sequences: dict[str, list[Step]] = field(default_factory=dict)
    matches: list[str] = field(default_factory=list)
    #: The accounts and rooms that each warning of the import names, and the warnings that a difference has confirmed.
    warnings: dict[str, list[str]] = field(default_factory=dict)
    confirmed: set[str] = field(default_factory=set)
    #: The report's warnings that need no action.
    notes: list[str] = field(default_factory=list)

    def findings(self) -> Iterator[str]:
        with ExitStack() as stack:
            rookery = Rookery(listeners=["c2s"])
            stack.callback(rookery.close)
            rookery.override({"auth.iterations": 4096, "listener.c2s.starttls": "off"})
            self.old.start(stack)
            name = self.old.deployment.name
            profiles = [it for it in PROFILES[name] if it.name in (self.sequences or [it.name])]
            self.sequences = self.sequences or {it.name: filling(name, it, self.random) for it in profiles}
            groups = [Group(self.old.deployment, f".{it.name}", with_stranger(it)) for it in profiles]
            for group in groups:
                stack.callback(group.close)
            if problems := list(self._move(groups, rookery)):
                yield from problems
                return
            rookery.start()
            headers = {"Authorization": f"Bearer {rookery.token('admin')}"}
            for group in groups:
                ours = Group(Deployment("Rookery", [rookery], "", "ops", headers), group.suffix, group.profile)
                theirs = Group(self.old.deployment, group.suffix, group.profile)
                for side in (ours, theirs):
                    stack.callback(side.close)
                    side.actions, side.blocks = dict(group.actions), set(group.blocks)
                yield from (f"{group.profile.name}: {it}" for it in self._compare(ours, theirs))
            for warning in self.warnings.keys() - self.confirmed:
                if not warning.startswith(UNSEEN):
                    yield f"exit code 5, but nothing differs: {warning}: {self.warnings[warning]}"

    def _restart_old(self) -> None:
        self.old.server.shut_down()
        self.old.configure(is_plain=False)
        self.old.server.start()

    def _move(self, groups: Sequence[Group], rookery: Rookery) -> Iterator[str]:
        """Follows the manual. Half of the installations have a first pass, while their users are online."""
        for group in groups:
            group.register()
        if self.old.options["was_plain"]:
            self._restart_old()
        self.old.configure_rookery(rookery)
        for half in (0, 1):
            for group in groups:
                steps = self.sequences[group.profile.name]
                for step in (steps[: len(steps) // 2], steps[len(steps) // 2 :])[half]:
                    group.play(step)
            if half:
                for group in groups:
                    group.log_out()
                self._restart_old()
            if half or self.old.options["first_pass"]:
                yield from self._import(rookery)

    def _import(self, rookery: Rookery) -> Iterator[str]:
        def run(*arguments: str | Path) -> Any:
            return rookery.attempt(*rookery.command_line("--output", "json", "import", *arguments))

        arguments = self.old.sources() + self.old.hints() * self.old.options["hints"]
        dry_run = run(*arguments, "--dry-run")
        if dry_run.returncode and self.old.hints() and not self.old.options["hints"]:
            arguments += self.old.hints()
            dry_run = run(*arguments, "--dry-run")
        done = run(*arguments)
        # The sequences may have destroyed most of the few rooms.
        if re.search(r"imported rooms of \S+ are missing", done.stderr):
            done = run(*arguments, "--missing", "delete")
        if done.returncode not in (0, PARTIAL_SUCCESS):
            yield f"exit code {done.returncode}: {done.stderr.strip()[-500:]}"
            return
        if dry_run.returncode != done.returncode:
            yield f"exit code {done.returncode}, but {dry_run.returncode} in the dry run: {done.stderr.strip()[-500:]}"
        report = json.loads(done.stdout)
        self.notes = [f"warning: {it}" for it in report["warnings"]]
        self.warnings = {what: it["affected"] for what, it in report["omissions"].items() if it.get("needs_action")}
        if (
            report["damage"]
            or report["conflicts"]
            or report["different"]
            or bool(self.warnings) != bool(done.returncode)
        ):
            yield f"exit code {done.returncode}: {report['damage']} {report['conflicts']} {done.stderr.strip()[-500:]}"

    def _compare(self, ours: Group, theirs: Group) -> Iterator[str]:
        """Ends at the first question after which the states differ."""
        profile, server = theirs.profile, theirs.server.name
        history = show(self.sequences[profile.name])
        state = [server, *(f"{key}={it}" for key, it in self.old.options.items()), *self.notes]
        for step in questions(server, profile):
            if step.actor not in (*theirs.devices, "api") and not step.actions[0].startswith("login"):
                continue
            # A join would create a missing room, and a temporary one would end at the next question.
            if step.actions[0].startswith("join") and {"no room", "muc_temporary"} & set(state):
                return
            if step.actions[0] == "options" and "no room" in state:
                continue
            expected = theirs.ask(step)
            state += theirs.phrases(step)
            found = [it for it in differences(ours.ask(step), [expected]) if not BEHAVIOUR.fullmatch(it)]
            if self.trace and re.search(self.trace, str(step)):
                print_stanzas(step, [ours, theirs])
            actions = (f"{identifier} is {it}" for identifier, it in theirs.actions.items())
            context = str(step), history, ", ".join([*state, *theirs.previous_state, *actions])
            has_diverged = ours.devices.keys() != theirs.devices.keys()
            has_diverged |= LAST_JOIN in step.actions and any("presence error" in it for it in found)
            for line in found:
                if entry := next((it for it in self.table if it.matches(profile.name, line, *context)), None):
                    self.matches.append(entry.name)
                    has_diverged |= entry.diverges
                elif not self._is_announced(theirs, f"{step} {line}"):
                    origins = [f"{it} is {theirs.actions.get(it)}" for it in dict.fromkeys(OWN_ID.findall(line))]
                    yield f"{line} ({', '.join(origins) or step.actions[0]})"
            if has_diverged:
                return

    def _is_announced(self, group: Group, line: str) -> bool:
        involved = [jid(it) for it in FOUR if it in line] + group.rooms
        involved = [it.replace(SUFFIX, group.suffix) for it in involved]
        warnings = {what for what, affected in self.warnings.items() if set(involved) & set(affected)}
        self.confirmed |= warnings
        return bool(warnings)
