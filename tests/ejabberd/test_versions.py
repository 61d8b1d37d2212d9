"""Versions 1 to 3 of the HTTP API, on Rookery alone, because ejabberd 23.01 lacks them.

The expected answers follow mod_http_api, mod_admin_extra, mod_muc_admin and ejabberd_sm in ejabberd's source of
August 2026.
"""

import unittest

from pykit.processes import wait_for

from ejabberd.comparison import Side
from ejabberd.normalise import NODES
from ejabberd.servers import HOST, PASSWORD, ROOM, SERVICE, Rookery

ALICE, BOB, NOBODY = ({"user": it, "host": HOST} for it in ("alice", "bob", "nobody"))
THE_ROOM = {"room": "room", "service": SERVICE}
MESSAGES = [f"{NODES}messages"]


class Versions(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.server = cls.enterClassContext(Rookery(default_version=3))

    def setUp(self):
        self.side = Side(self.server)
        self.addCleanup(self.side.reset)
        for account in (ALICE, BOB):
            self.server.result("register", **account, password=PASSWORD)
        options = {"allow_subscription": "true", "persistent": "true"}
        self.check("create_room_with_opts", 0, **THE_ROOM, host=HOST, options=options)

    def check(self, path, expected, /, **arguments):
        compare = self.assertCountEqual if isinstance(expected, list) else self.assertEqual
        compare(self.server.result(path, **arguments), expected, path)

    def test_the_path_overrides_the_default_version(self):
        for path in ("stats", "stats/v1", "v2/stats", "stats/v3", "stats/v1000000"):
            self.check(path, 3, name="registeredusers")
        for path in ("stats/v0", "v0/stats"):
            self.check(path, {"stat": 3}, name="registeredusers")

    def test_a_bearer_token_has_its_role(self):
        headers = {"Authorization": f"Bearer {self.server.token('viewer')}"}
        account = '{"user": "bob", "host": "localhost"}'
        status, error = self.server.http("POST", "unregister", account, headers)
        self.assertEqual((status, error["status"], error["code"]), (403, "error", 32))
        self.assertEqual(self.server.http("POST", "check_account", account, headers), (200, 0))

    def test_v1_unwraps_single_values(self):
        self.side.login("alice")
        self.check("connected_users_number/v1", 1)
        self.check("get_presence/v1", {"jid": "alice@localhost/phone", "show": "available", "status": ""}, **ALICE)
        self.check("kick_user/v1", 1, **ALICE)
        self.check("get_offline_count/v1", 0, **ALICE)
        self.check("get_room_occupants_number/v1", 0, **THE_ROOM)
        self.check("get_room_affiliation/v1", "none", **THE_ROOM, jid="bob@localhost")
        self.check("set_nickname/v1", 0, **ALICE, nickname="Al")
        self.check("get_vcard/v1", "Al", **ALICE, name="NICKNAME")
        self.check("set_vcard2/v1", 0, **ALICE, name="N", subname="GIVEN", content="Alice")
        self.check("get_vcard2/v1", "Alice", **ALICE, name="N", subname="GIVEN")

    def test_v1_takes_arrays_of_groups(self):
        contact = {"nick": "Bob", "groups": ["A;B", "C"]}
        self.check("add_rosteritem/v1", 0, localuser="alice", localhost=HOST, **BOB, **contact, subs="to")
        contact |= {"jid": "bob@localhost", "subscription": "to", "pending": "undefined"}
        self.check("get_roster/v1", [contact], **ALICE)
        self.check("srg_create/v1", 0, group="team", host=HOST, label="Team", description="", display=["team"])
        information = self.server.result("srg_get_info/v1", group="team", host=HOST)
        self.assertIn({"key": "displayed_groups", "value": "team"}, information)

    def test_v1_takes_arrays_of_nodes_and_users(self):
        self.check("subscribe_room/v1", MESSAGES, user="alice@localhost", nick="Alice", room=ROOM, nodes=MESSAGES)
        users = [{"jid": "bob@localhost", "nick": "Bob"}]
        self.check("subscribe_room_many/v1", 0, users=users, room=ROOM, nodes=MESSAGES)
        self.check("get_subscribers/v1", ["alice@localhost", "bob@localhost"], **THE_ROOM)
        self.side.login("bob")
        self.check("send_direct_invitation/v1", 0, **THE_ROOM, password="", reason="", users=["bob@localhost"])
        wait_for(lambda: any("jabber:x:conference" in it for it in self.side.collect()))

    def test_v2_bans_keep_the_password(self):
        self.check("unban_account/v2", 1, **ALICE)
        self.check("ban_account/v2", 0, **ALICE, reason="spam")
        self.check("ban_account/v2", 1, **ALICE, reason="again")
        self.check("check_password/v2", 1, **ALICE, password=PASSWORD)
        self.check("unban_account/v2", 0, **ALICE)
        self.side.login("alice")
        self.check("ban_account/v2", 1, **NOBODY, reason="spam")
        self.check("unban_account/v2", 1, **NOBODY)

    def test_v2_kicks_answer_text(self):
        self.side.login("alice")
        self.check("kick_user/v2", "Kicked sessions: 1", **ALICE)
        self.check("kick_user/v3", "Kicked sessions: 0", **BOB)

    def test_v3_splits_the_addresses_of_subscriptions(self):
        self.check("subscribe_room/v3", MESSAGES, **ALICE, nick="Alice", **THE_ROOM, nodes=MESSAGES)
        self.check("subscribe_room_many/v3", 0, users=[{**BOB, "nick": "Bob"}], **THE_ROOM, nodes=MESSAGES)
        self.check("get_user_subscriptions/v3", [{"roomjid": ROOM, "usernick": "Bob", "nodes": MESSAGES}], **BOB)
        self.check("unsubscribe_room/v3", 0, **BOB, **THE_ROOM)
        self.check("get_subscribers/v3", ["alice@localhost"], **THE_ROOM)

    def test_v3_lists_affiliations_by_jid(self):
        self.check("set_room_affiliation/v3", 0, **THE_ROOM, **BOB, affiliation="member")
        member = {"affiliation": "member", "reason": ""}
        self.check("get_room_affiliations/v3", [{"jid": "bob@localhost", **member}], **THE_ROOM)
        self.check("get_room_affiliations/v2", [{"username": "bob", "domain": HOST, **member}], **THE_ROOM)

    def test_every_version_takes_every_form_of_arguments(self):
        self.check("subscribe_room/v0", MESSAGES, **ALICE, nick="Alice", **THE_ROOM, nodes=MESSAGES)
        self.check("subscribe_room/v3", MESSAGES, user="bob@localhost", nick="Bob", room=ROOM, nodes=MESSAGES[0])

    def test_room_options_include_affiliations_and_subscribers(self):
        options = {
            "allow_subscription": "true",
            "affiliations": "owner:alice@localhost,member:bob@localhost",
            "subscribers": "alice@localhost:Alice:messages:subject,bob@localhost:Bob:messages",
        }
        for name, separators in (("old", ":,"), ("new", "=;")):
            room = {"room": name, "service": SERVICE}
            syntax = str.maketrans(":,", separators)
            pairs = [{"name": key, "value": it.translate(syntax)} for key, it in options.items()]
            self.check("create_room_with_opts", 0, **room, host=HOST, options=pairs)
            self.check("get_room_affiliation", "owner", **room, jid="alice@localhost")
            self.check("get_room_affiliation", "member", **room, jid="bob@localhost")
            self.check("get_subscribers", ["alice@localhost", "bob@localhost"], **room)
