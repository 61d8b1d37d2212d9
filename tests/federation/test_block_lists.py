"""Block lists and phrases from files, from Prosody's pubsub service, and from the server's own."""

import asyncio
import shutil
from hashlib import sha256

from names import NameServer, with_services
from others import NAMES
from people import Meeting
from pykit import rookery
from pykit.postgres import Postgres
from spam_stage import PUBSUB, Publisher, add_entry, create_list, refusal, until, until_entries, until_health
from stage import LOOPBACK, PATIENCE, Rookery, Wire, begin

OURS, SERVICE = "capulet.example", "pubsub.montague.example"
ROMEO, TYBALT = "romeo@montague.example", "tybalt@montague.example"
REFUSED = "policy-violation"
ADMINISTRATOR = f'[admin]\naccounts = ["juliet@{OURS}"]\n'


def table(source: str, value: object, more: str = "") -> str:
    return f'\n[[abuse.block_list]]\n{source} = "{value}"\nscope = ["everything"]\n{more}\n'


def configure(node: Rookery, settings: str) -> None:
    """Replaces the settings at the end of the file."""
    node.config.write_text(node.config.read_text().partition("# lists")[0] + f"# lists\n{settings}")


class WithProsody(Meeting):
    @classmethod
    def setUpClass(cls):
        path, authority = begin(cls.addClassCleanup)
        cls.capulet, cls.montague = Rookery(OURS, path), Publisher("montague.example", path)
        names = NameServer(NAMES, 53, with_services(cls.capulet, cls.montague))
        for end in (names.close, cls.capulet.kill, cls.montague.kill):
            cls.addClassCleanup(end)
        cls.montague.set_up(authority, ["romeo", "tybalt"])
        cls.capulet.set_up([names.address], authority, ["juliet"], LOOPBACK)

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.romeo, self.tybalt = [await self.person(name, self.montague) for name in ("romeo", "tybalt")]
        configure(self.capulet, "")
        await self.until_tybalt(None)

    async def until_tybalt(self, outcome):
        await until(lambda: refusal(self.tybalt, OURS), outcome)

    async def test_a_list_follows_every_change_of_its_node_and_has_exceptions_xep0060(self):
        configure(self.capulet, table("node", f"{SERVICE}/spam", f'except = ["{ROMEO}"]'))
        await until_health(self.capulet, f"not loaded: {SERVICE}/spam: the publisher answers")
        self.assertIn("block list not loaded", self.capulet.output())
        hashed = sha256(TYBALT.encode()).hexdigest()
        lists = await create_list(self.romeo, "spam", hashed, ROMEO)
        await self.until_tybalt(REFUSED)
        await until_health(self.capulet, None)
        self.assertIsNone(await refusal(self.romeo, OURS))
        self.romeo.send_raw(
            f"<iq type='set' id='p' to='{SERVICE}'><pubsub xmlns='{PUBSUB}#owner'>"
            "<purge node='spam' notify='true'/></pubsub></iq>"
        )
        await self.until_tybalt(None)
        await add_entry(self.romeo, "spam", TYBALT)
        await self.until_tybalt(REFUSED)
        await lists.delete_node(SERVICE, "spam")
        await self.until_tybalt(None)
        await until_health(self.capulet, f"{SERVICE}/spam: the publisher answers")

    async def test_a_listed_occupant_can_leave_but_say_nothing(self):
        juliet = await self.person("juliet", self.capulet)
        room = await self.meet(juliet, self.tybalt)
        # An owner is removed by no list.
        await juliet["xep_0045"].set_affiliation(room, "owner", jid=TYBALT)
        file = self.capulet.write("blocked", TYBALT)
        configure(self.capulet, table("file", file))
        await self.until_tybalt(REFUSED)
        self.tybalt.send_presence(pto=f"{room}/guest", ptype="unavailable", pstatus="cheap pills")
        left = await asyncio.wait_for(juliet.missed.get(), PATIENCE)
        self.assertEqual((left["from"], left["status"]), (f"{room}/guest", ""))

    async def test_an_unusable_file_is_an_error_and_keeps_the_previous_version(self):
        blocked, phrases = self.capulet.write("blocked", TYBALT), self.capulet.write("phrases", "cheap pills")
        configure(self.capulet, f'[abuse]\nphrase_file = "{phrases}"' + table("file", blocked))
        await self.until_tybalt(REFUSED)
        for name, key, good in (("blocked", "abuse.block_list", TYBALT), ("phrases", "abuse.phrase_file", "pills")):
            path = self.capulet.write(name, "a.example\nhttps://")
            problem = f"{key}: {path}: line 2"
            await until_health(self.capulet, problem)
            self.assertIn(problem, self.capulet.output())
            self.assertEqual(self.capulet.metric("rookery_config_last_reload_successful", files="block_lists"), 0)
            self.assertEqual(await refusal(self.tybalt, OURS), REFUSED)
            other = rookery.Rookery(config=self.capulet.config.read_text())
            self.addCleanup(other.close)
            for command in ("check-config", "serve"):
                done = other.attempt(*other.command_line(command))
                self.assertTrue(done.returncode != 0 and problem in done.stdout + done.stderr, done)
            self.capulet.write(name, good)
            await until_health(self.capulet, None)


class OnThreeNodes(Meeting):
    async def test_the_store_has_the_last_copy_and_the_servers_own_list(self):
        path, authority = begin(self.addCleanup)
        postgres = self.enterContext(Postgres())
        cluster = rookery.Cluster([Rookery(OURS, path) for _ in range(3)], postgres.rookery_settings())
        nodes, montague = cluster.nodes, Publisher("montague.example", path)
        wire = Wire(nodes[0].servers).lay_apart()
        names = NameServer(NAMES, 53, with_services(montague) | {OURS: wire.port})
        for end in (names.close, cluster.close, montague.kill):
            self.addCleanup(end)
        montague.set_up(authority, ["romeo", "tybalt"])
        romeo = await self.person("romeo", montague)
        await create_list(romeo, "spam", "a.example")
        lists = table("node", f"{SERVICE}/spam") + table("node", f"pubsub.{OURS}/own") + ADMINISTRATOR
        for node in nodes:
            settings = f"{LOOPBACK}\n[shutdown]\ngrace_seconds = 0\n{lists}"
            await asyncio.to_thread(node.set_up, [names.address], authority, [], settings)
        await until_entries(1, *nodes)
        await add_entry(romeo, "spam", sha256(TYBALT.encode()).hexdigest())
        await until_health(nodes[0], "this server has no such pubsub node")
        nodes[0].add_accounts([f"juliet@{OURS}"])
        juliet = await self.person("juliet", nodes[1])
        await create_list(juliet, "own", ROMEO)
        await until_entries(3, *nodes)
        await until_health(nodes[0], None)
        self.assertEqual(await refusal(romeo, OURS), REFUSED)
        await add_entry(juliet, "own", "b.example")
        await until_entries(4, *nodes)

        for person in (romeo, juliet):
            await person.disconnect()
        montague.kill()
        for node in nodes:
            await node.stop()
        shutil.rmtree(nodes[1].data)
        await asyncio.to_thread(cluster.start)
        self.assertEqual([node.metric("rookery_s2s_block_list_entries") for node in nodes], [4] * 3)
        await until_health(nodes[0], f"{SERVICE}/spam: no answer from the publisher")
        await asyncio.to_thread(montague.start)
        await until_health(nodes[0], None)
        self.assertEqual(await refusal(await self.person("tybalt", montague), OURS), REFUSED)


class WithoutFederation(Meeting):
    async def test_the_servers_own_list_is_loaded_and_a_remote_one_is_reported(self):
        path, _ = begin(self.addCleanup)
        node = Rookery(OURS, path)
        self.addCleanup(node.kill)
        node.config.write_text(f'[[host]]\nname = "{OURS}"\n[auth]\niterations = 4096\n')
        configure(node, table("node", f"pubsub.{OURS}/own") + table("node", f"{SERVICE}/spam") + ADMINISTRATOR)
        node.add_accounts([f"juliet@{OURS}"])
        node.start()
        self.assertIn("federation is off", node.output())
        lists = await create_list(await self.person("juliet", node), "own", f"nurse@{OURS}", "a.example")
        await until_entries(2, node)
        await until_health(node, f"{SERVICE}/spam: federation is off")
        await lists.retract(f"pubsub.{OURS}", "own", "a.example")
        await until_entries(1, node)
        await lists.purge(f"pubsub.{OURS}", "own")
        await until_entries(0, node)
