"""The launchers and the client work with the real servers."""

import re
import unittest
from pathlib import Path

from pykit.client import Client
from pykit.ejabberd import Ejabberd
from pykit.prosody import Prosody
from pykit.redis import Redis
from pykit.rookery import Rookery
from pykit.server import PASSWORD


class Launchers(unittest.TestCase):
    def test_the_example_in_the_readme_runs(self):
        [example] = re.findall("```python\n(.*?)```", Path(__file__).with_name("README.md").read_text(), re.DOTALL)
        exec(example, {})

    def check_accounts_survive_a_restart(self, server):
        self.addCleanup(server.close)
        server.add_accounts(["before@localhost"])
        server.start()
        server.add_accounts(["after@localhost"])
        self.assertEqual(server.shut_down(), 0)
        server.start()
        for jid in ("before@localhost", "after@localhost"):
            with Client(server.ports["c2s"], jid) as client:
                self.assertEqual(client.log_in(PASSWORD).jid, jid)

    def test_ejabberd(self):
        self.check_accounts_survive_a_restart(Ejabberd())

    def test_prosody(self):
        self.check_accounts_survive_a_restart(Prosody(settings={"c2s_require_encryption": False}))

    def test_rookery_on_redis_with_a_replica(self):
        redis = self.enterContext(Redis(settings={"repl-diskless-sync-delay": 0}))
        redis.add_replica()
        server = Rookery()
        server.override({"listener.c2s.starttls": "optional", **redis.rookery_settings()})
        self.check_accounts_survive_a_restart(server)
