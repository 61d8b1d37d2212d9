"""Release 0.2.0 set a subscriber's membership from outside the room, and could leave it behind."""

import json
import os
import ssl
import unittest
from pathlib import Path

from pykit.client import Client
from pykit.postgres import Postgres
from pykit.rookery import Cluster, Rookery
from pykit.server import PASSWORD

PREVIOUS = Path(os.environ.get("PREVIOUS_ROOKERY", "")).absolute()
FORMER = Path(os.environ.get("RELEASE_0_2_0", "")).absolute()
ROOM = "team@conference.localhost"


def create(node, room):
    node.ctl("room", "create", room, "--owner", "owner@localhost")
    node.ctl("room", "configure", room, "membersonly=1", "allow_subscription=1")


def members(node, room):
    listed = json.loads(node.ctl("room", "show", room, "--output", "json"))["affiliations"]
    return sorted(it["jid"].partition("@")[0] for it in listed if it["affiliation"] == "member")


class Rooms(unittest.TestCase):
    def log_in(self, node, user):
        tls = ssl.create_default_context(cafile=node.development_ca)
        return Client(node.ports["c2s_tls"], f"{user}@localhost", tls).log_in(PASSWORD)

    def unsubscribe(self, node, user):
        with self.log_in(node, user) as client:
            client.set("<unsubscribe xmlns='urn:xmpp:mucsub:0'/>", ROOM)

    def restart(self, node, binary):
        self.assertEqual(node.shut_down(), 0)
        node.binary = binary
        node.start()

    def test_a_stored_membership_ends_with_its_subscription(self):
        node = Rookery()
        current, node.binary = node.binary, FORMER
        self.enterContext(node)
        users = ["gone", "granted", "leaving", "staying"]
        node.add_accounts([f"{it}@localhost" for it in users])
        create(node, ROOM)
        node.ctl("room", "affiliations", ROOM, "granted@localhost", "member")
        node.ctl("room", "subscribe", ROOM, *(f"{it}@localhost" for it in users), "--admit")
        self.unsubscribe(node, "gone")
        node.ctl("room", "post", ROOM, "before")
        self.assertEqual(members(node, ROOM), users)

        self.restart(node, current)
        self.assertEqual(members(node, ROOM), users[1:])
        for user in ("granted", "leaving"):
            self.unsubscribe(node, user)
        self.assertEqual(members(node, ROOM), ["granted", "staying"])
        for user, count in (("granted", 1), ("leaving", 0), ("staying", 1)):
            with self.log_in(node, user) as client:
                self.assertEqual(len(client.archive()), count, user)

        self.restart(node, PREVIOUS)
        node.ctl("room", "post", ROOM, "after")
        with self.log_in(node, "staying") as client:
            self.assertEqual(len(client.archive()), 2)

    def test_either_release_subscribes_users_to_the_rooms_of_the_other(self):
        postgres = self.enterContext(Postgres())
        nodes = [Rookery(), Rookery()]
        nodes[1].binary = PREVIOUS
        self.enterContext(Cluster(nodes, postgres.rookery_settings()))
        for room in (f"room{it}@conference.localhost" for it in range(10)):
            create(nodes[0], room)
            for node in nodes:
                node.ctl("room", "subscribe", room, "bob@localhost", "--admit")
                self.assertEqual(members(node, room), ["bob"])
                node.ctl("room", "unsubscribe", room, "bob@localhost")
                self.assertEqual(members(node, room), [])
        self.assertTrue(all(it.metric("rookery_muc_rooms") > 0 for it in nodes))
