"""Debian's ejabberd. It runs without `ejabberdctl`, so it starts no daemon and looks for no other node."""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

from pykit.programs import ejabberd_libraries
from pykit.server import PASSWORD, Server

SCHEMAS = Path("/usr/share/ejabberd/sql")
#: Idle schedulers spin by default, which slows everything down on a busy machine.
NO_BUSY_WAIT = ("+sbwt", "none", "+sbwtdcpu", "none", "+sbwtdio", "none")


class Ejabberd(Server):
    start_timeout: float = 120
    #: Options of `erl`.
    flags: Sequence[str] = ("+S", "1", *NO_BUSY_WAIT)

    def __init__(self, parent: Path | None = None, config: str = "", settings: Mapping[str, object] = {}):
        super().__init__(parent)
        self.config = self.directory / "ejabberd.yml"
        #: Erlang expressions that the next start evaluates before the server counts as ready.
        self.on_start: list[str] = []
        self.environment["ERL_LIBS"] = str(ejabberd_libraries())
        self.environment |= {"EJABBERD_CONFIG_PATH": str(self.config), "EJABBERD_LOG_PATH": "log"}
        self.configure(config, settings)

    def configure(self, config: str = "", settings: Mapping[str, object] = {}) -> None:
        """Writes the YAML file. Of the top-level options, those in `config` replace `settings` and the defaults."""
        defaults = {
            "hosts": ["localhost"],
            "loglevel": "warning",
            "acme": {"auto": False},
            "listen": [self.listener("c2s"), self.listener("http", request_handlers={"/api": "mod_http_api"})],
            "api_permissions": {"tests": {"from": "mod_http_api", "who": "all", "what": "*"}},
        }
        given = re.findall(r"(?m)^(\w+):", config)
        options = [(key, value) for key, value in {**defaults, **settings}.items() if key not in given]
        self.config.write_text("".join(f"{key}: {json.dumps(it, default=str)}\n" for key, it in options) + config)

    def listener(self, name: str, module: str = "", **options: object) -> Mapping[str, object]:
        """An entry of `listen` for `ports[name]`. The module is `ejabberd_` and `module`, or else `name`."""
        return {"port": self.ports[name], "ip": "127.0.0.1", "module": f"ejabberd_{module or name}", **options}

    def command_line(self) -> list[str]:
        expressions = ", ".join([*self.on_start, 'ok = file:write_file("ready", "")'])
        return ["erl", *self.flags, "-noinput", "-mnesia", "dir", '"data"', "-s", "ejabberd", "-eval", expressions]

    def start(self, *, wait: bool = True) -> None:
        (self.directory / "ready").unlink(missing_ok=True)
        super().start(wait=wait)
        self.on_start.clear()

    def is_ready(self) -> bool:
        return (self.directory / "ready").exists()

    def ctl(self, command: str, /, **arguments: object) -> Any:
        """Runs a command of `ejabberdctl` that must succeed. Needs `/api` on the `http` listener, as by default."""
        status, _, body = self.request("http", "POST", f"/api/{command}", json.dumps(arguments, default=str).encode())
        assert status == 200, self.describe(f"answered {command} with {status} {body!r}")
        return json.loads(body)

    def add_accounts(self, jids: Iterable[str], password: str = PASSWORD) -> None:
        for user, host in (jid.split("@") for jid in jids):
            if self.is_running():
                self.ctl("register", user=user, host=host, password=password)
            else:
                arguments = ", ".join(f"list_to_binary({list(it.encode())})" for it in (user, host, password))
                self.on_start.append(f"ok = ejabberd_auth:try_register({arguments})")
