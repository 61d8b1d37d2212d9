"""Prosody."""

import json
from collections.abc import Iterable, Mapping
from pathlib import Path

from pykit.processes import is_listening
from pykit.server import PASSWORD, Server

LOCALHOST = 'modules_enabled = { "disco"; "ping"; "roster"; "saslauth" }\nVirtualHost "localhost"\n'


def lua(value: object) -> str:
    if isinstance(value, Mapping):
        return "{ " + "; ".join(f"[{lua(key)}] = {lua(it)}" for key, it in value.items()) + " }"
    if isinstance(value, list):
        return "{ " + "; ".join(map(lua, value)) + " }"
    return json.dumps(value, default=str, ensure_ascii=False)


class Prosody(Server):
    def __init__(self, parent: Path | None = None, config: str = LOCALHOST, settings: Mapping[str, object] = {}):
        super().__init__(parent)
        self.config, self.data = self.directory / "prosody.cfg.lua", self.directory / "data"
        self.data.mkdir()
        self.configure(config, settings)

    def configure(self, config: str = LOCALHOST, settings: Mapping[str, object] = {}) -> None:
        """Writes the Lua file: the global options in `settings`, which replace the defaults, and then `config`."""
        defaults = {
            "run_as_root": True,
            "data_path": self.data,
            "certificates": ".",
            "log": {"warn": "*console"},
            "interfaces": ["127.0.0.1"],
            "http_interfaces": ["127.0.0.1"],
            "c2s_ports": [self.ports["c2s"]],
            "http_ports": [self.ports["http"]],
            "s2s_ports": [],
            "https_ports": [],
        }
        self.config.write_text("".join(f"{key} = {lua(it)}\n" for key, it in {**defaults, **settings}.items()) + config)

    def command_line(self) -> list[str | Path]:
        return ["prosody", "-F", "--config", self.config]

    def is_ready(self) -> bool:
        return is_listening(self.ports["c2s"])

    def ctl(self, *arguments: str) -> str:
        """Runs a command of `prosodyctl` that must succeed."""
        return self.run("prosodyctl", "--config", self.config, *arguments)

    def add_accounts(self, jids: Iterable[str], password: str = PASSWORD) -> None:
        for jid in jids:
            self.ctl("register", *jid.split("@"), password)
