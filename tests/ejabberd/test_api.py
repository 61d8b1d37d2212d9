"""Version 0 of the HTTP API: each command's results, errors and effects on clients."""

from pykit.processes import wait_for
from xmpp_backends.base import UserExists, UserNotFound
from xmpp_backends.ejabberd_rest import EjabberdRestBackend

from ejabberd.comparison import SAME, Comparison, Only
from ejabberd.normalise import NODES
from ejabberd.servers import ADMIN, HOST, PASSWORD, ROOM, SERVICE, basic

ALICE, BOB, NOBODY = ({"user": it, "host": HOST} for it in ("alice", "bob", "nobody"))
OTHER_HOST = "unknown.invalid"
STRANGER = {"user": "alice", "host": OTHER_HOST}
THE_ROOM, NO_ROOM = ({"name": it, "service": SERVICE} for it in ("room", "missing"))
TEAM = {"group": "team", "host": HOST}
#: Room options, each with a value that is not ejabberd's default.
OPTIONS = {
    "allow_change_subj": "false",
    "allow_subscription": "true",
    "allow_user_invites": "true",
    "anonymous": "false",
    "description": "Roses",
    "mam": "false",
    "max_users": "30",
    "members_by_default": "false",
    "members_only": "true",
    "moderated": "false",
    "password": "secret",
    "password_protected": "true",
    "persistent": "true",
    "public": "false",
    "title": "Garden",
}
#: ejabberd's command crashes on this input.
INVALID_INPUT = Only(['api: 500 "str"'], ['api: 400 "str"'])
#: Pairs of ejabberd's value and Rookery's.
OPTION_DIFFERENCES = {"password": ("secret", "(hidden)")}


def stream_error(client, condition):
    """ejabberd ends the session with `conflict`, and Rookery with `condition`."""
    return Only([f"{client}: <error *<conflict *"], [f"{client}: <error *<{condition} *"])


class Api(Comparison):
    def http(self, *request, only=SAME):
        self.step(str(request), lambda side: side.server.http(*request), only)

    def settle(self, command, expected, **arguments):
        """Waits for a change that outlasts its command."""
        for server in self.servers:
            wait_for(lambda server=server: server.result(command, **arguments) == expected)

    def create_room(self, **options):
        pairs = [{"name": key, "value": it} for key, it in options.items()]
        self.api("create_room_with_opts", **THE_ROOM, host=HOST, options=pairs)

    def room_options(self, names=OPTIONS, **differences):
        theirs, ours = (it.result("get_room_options", **THE_ROOM) for it in self.servers)
        self.assertEqual({it: (theirs[it], ours[it]) for it in names if theirs[it] != ours[it]}, differences)
        self.assertEqual(set(theirs) - set(ours), set())

    def message(self, kind, sender, to, subject="", only=SAME):
        self.api("send_message", only, type=kind, to=to, subject=subject, body="é & <b>", **{"from": sender})

    def roster(self, user):
        self.iq(user, "get", "<query xmlns='jabber:iq:roster'/>", f"{user}@{HOST}")

    def test_credentials(self):
        for headers in (basic(ADMIN, "wrong"), {"Authorization": "Bearer wrong"}, {}, {"X-Admin": "true"}):
            self.http("POST", "registered_vhosts", "{}", headers)

    def test_forms_of_a_request(self):
        self.http("GET", "check_account?user=%61dmin&host=localhost")
        self.http("GET", "registered_vhosts")
        self.http("POST", "check_account", "{")
        self.http("POST", "check_account", "[]")
        self.api("no_such_command")
        self.api("check_account", user="admin")
        self.api("check_account", user=1, host=HOST)
        self.api("check_account", user="admin", host=HOST, surplus="x")

    def test_status_and_statistics(self):
        self.api("status", Only(*[['api: 200 "The node * is started*is running in that node*']] * 2))
        self.online("alice")
        for name in ("onlineusers", "onlineusersnode"):
            self.api("stats", name=name)
        self.api("stats", INVALID_INPUT, name="unknown")
        for server in self.servers:
            # ejabberd's count of accounts lags behind. test_versions.py checks Rookery's.
            for name in ("uptimeseconds", "registeredusers"):
                self.assertIsInstance(server.result("stats", name=name)["stat"], int)

    def test_registration(self):
        self.register("alice", "alice", "Bob", "a b", "a@b")
        self.api("register", **STRANGER, password=PASSWORD)
        self.api("registered_users", host=HOST)
        self.api("registered_users", host=OTHER_HOST)
        self.login("alice")
        for account in (ALICE, BOB, NOBODY, STRANGER):
            self.api("check_account", **account)
            self.api("unregister", stream_error("alice", "not-authorized") if account is ALICE else SAME, **account)
            self.api("check_account", **account)

    def test_a_new_password_keeps_the_sessions(self):
        self.online("alice")
        for account in (ALICE, NOBODY, STRANGER):
            self.api("change_password", **account, newpass="another one")
            self.api("check_password", **account, password=PASSWORD)
            self.api("check_password", **account, password="another one")
        self.api("user_resources", **ALICE)

    def test_ban(self):
        self.online("alice")
        self.api("ban_account", stream_error("alice", "not-authorized"), **ALICE, reason="spam")
        self.api("check_password", **ALICE, password=PASSWORD)
        self.api("check_account", **ALICE)
        self.api("change_password", **ALICE, newpass=PASSWORD)
        self.api("check_password", **ALICE, password=PASSWORD)
        self.api("ban_account", Only(["api: 200 0"], ["api: 200 1"]), **NOBODY, reason="spam")

    def test_sessions(self):
        self.online("alice", "bob")
        self.send("alice", "<presence><show>dnd</show><status>busy</status><priority>5</priority></presence>")
        for command in ("connected_users", "connected_users_info", "connected_users_number"):
            self.api(command)
        for command in ("user_sessions_info", "user_resources", "get_presence", "get_last"):
            for account in (ALICE, BOB, NOBODY, {"user": "admin", "host": HOST}):
                self.api(command, **account)
        self.send("alice", "<presence type='unavailable'><status>asleep</status></presence>")
        self.logout("alice")
        self.api("get_last", **ALICE)
        self.api("get_presence", user="alice", server=HOST)

    def test_kicks(self):
        self.online("alice")
        self.login("alice/tablet")
        self.api("kick_session", **ALICE, resource="missing", reason="enough")
        self.api(
            "kick_session",
            stream_error("alice/tablet", "policy-violation"),
            **ALICE,
            resource="tablet",
            reason="enough",
        )
        self.settle("user_resources", ["phone"], **ALICE)
        self.api("kick_user", **ALICE)
        self.api("kick_user", **NOBODY)

    def test_roster_items_change_one_side(self):
        self.online("alice", "bob")
        self.roster("alice")
        item = {"localuser": "alice", "localhost": HOST, **BOB}
        for subscription, group in (("none", ""), ("to", "A"), ("from", "A"), ("both", "A;B")):
            self.api("add_rosteritem", **item, nick="Bob", group=group, subs=subscription)
            self.api("get_roster", **ALICE)
        self.api("get_roster", user="bob", server=HOST)
        self.api("get_roster", **NOBODY)
        self.api("delete_rosteritem", localuser="alice", localserver=HOST, user="bob", server=HOST)
        self.roster("alice")
        self.logout("alice")
        self.api("delete_rosteritem", **item)

    def test_vcards(self):
        self.online("alice")
        self.api("get_vcard", **ALICE, name="FN")
        self.api("set_nickname", **ALICE, nickname="Al")
        for content in ("first", "é & <b>"):
            self.api("set_vcard", **ALICE, name="FN", content=content)
            self.api("set_vcard2", **ALICE, name="N", subname="GIVEN", content=content)
        self.api("set_vcard2", **ALICE, name="N", subname="FAMILY", content="Example")
        for name in ("FN", "NICKNAME", "TITLE"):
            self.api("get_vcard", **ALICE, name=name)
        for name, subname in (("N", "GIVEN"), ("N", "MIDDLE"), ("ORG", "ORGNAME")):
            self.api("get_vcard2", **ALICE, name=name, subname=subname)
        self.api("get_vcard", **NOBODY, name="FN")
        self.iq("alice", "get", "<vCard xmlns='vcard-temp'/>", "alice@localhost")

    def test_several_values_of_a_vcard(self):
        self.online("alice")
        emails = "".join(f"<EMAIL><USERID>{it}@example.org</USERID></EMAIL>" for it in "ab")
        units = "<ORG><ORGNAME>n</ORGNAME><ORGUNIT>a</ORGUNIT><ORGUNIT>b</ORGUNIT></ORG>"
        self.iq("alice", "set", f"<vCard xmlns='vcard-temp'>{emails}{units}</vCard>", "alice@localhost")
        self.api("get_vcard2_multi", **ALICE, name="ORG", subname="ORGUNIT")
        self.api("get_vcard2_multi", **ALICE, name="EMAIL", subname="USERID")

    def test_clearing_a_history(self):
        self.online("alice")
        self.api("remove_mam_for_user_with_peer", **ALICE, **{"with": "bob@localhost"})
        self.api("remove_mam_for_user", **ALICE)
        self.api("remove_mam_for_user", **NOBODY)

    def test_unlike_ejabberd_a_nickname_keeps_the_vcard(self):
        self.register("alice")
        self.api("set_vcard", **ALICE, name="FN", content="Alice")
        self.api("set_nickname", **ALICE, nickname="Al")
        self.api("get_vcard", Only(["api: 400 *"], ['api: 200 {"content": "Alice"}']), **ALICE, name="FN")

    def test_unlike_ejabberd_invalid_values_are_not_stored(self):
        self.register("alice")
        self.api("register", Only(["api: 200 *"], ['api: 500 {"code": 10001*']), user="", host=HOST, password=PASSWORD)
        item = {"localuser": "alice", "localhost": HOST, **BOB, "nick": "Bob", "group": ""}
        self.api("add_rosteritem", Only(["api: 200 0"], ["api: 400 *"]), **item, subs="wrong")

    def test_shared_roster_groups(self):
        self.register("alice", "bob")
        self.api("srg_create", **TEAM, label="Team", description="All of us", display="team")
        self.api("srg_list", host=HOST)
        self.api("srg_get_info", **TEAM)
        for command, account in (("add", ALICE), ("add", BOB), ("add", BOB), ("del", BOB), ("del", BOB)):
            self.api(f"srg_user_{command}", **account, group="team", grouphost=HOST)
            self.api("srg_get_members", **TEAM)
        for command in ("srg_delete", "srg_delete", "srg_get_info", "srg_get_members"):
            self.api(command, **TEAM)
        self.api("srg_list", host=HOST)

    def test_messages_keep_their_sender(self):
        self.online("alice", "bob")
        self.message("chat", "alice@localhost", "bob@localhost")
        self.message("normal", "nobody@localhost/desk", "bob@localhost/phone", "News")
        self.message("headline", HOST, "bob@localhost", "News")
        self.message("chat", "alice@localhost", "@")
        self.logout("bob")
        self.api("get_offline_count", **BOB)
        self.message("chat", "alice@localhost", "bob@localhost")
        self.api("get_offline_count", **BOB)
        self.api("get_offline_count", **NOBODY)
        self.login("bob")

    def test_stanzas(self):
        self.online("alice", "bob")
        message = "<message type='chat' id='m1'><body>hello</body><x xmlns='urn:example'/></message>"
        addresses = {"from": "alice@localhost/desk", "to": "bob@localhost/phone"}
        for stanza in (message, "<presence id='m2'/>", "<message"):
            self.api("send_stanza", **addresses, stanza=stanza)
        self.api("send_stanza", INVALID_INPUT, **addresses, stanza="<unknown/>")
        message = "<message type='headline' id='m3' from='localhost' to='bob@localhost/phone'><body>hi</body></message>"
        self.api("send_stanza_c2s", **BOB, resource="phone", stanza=message)
        self.api("send_stanza_c2s", **BOB, resource="missing", stanza=message)
        self.api("send_stanza_c2s", INVALID_INPUT, **BOB, resource="phone", stanza="<message")

    def test_a_new_room_has_no_owner_and_gives_voice(self):
        self.online("alice")
        self.api("create_room", **THE_ROOM, host=HOST)
        self.api("create_room", **THE_ROOM, host=HOST)
        self.api("create_room", name="room", service=OTHER_HOST, host=OTHER_HOST)
        self.api("create_room", name="a b", service=SERVICE, host=HOST)
        self.room_options(max_users=("200", "none"), persistent=("false", "true"))
        for service in (SERVICE, "global"):
            self.api("muc_online_rooms", service=service)
        self.join("alice")
        self.write("alice")
        for command in ("get_room_affiliations", "get_room_occupants", "get_room_occupants_number"):
            self.api(command, **THE_ROOM)
        self.api("get_user_rooms", **ALICE)
        self.api("get_user_rooms", **NOBODY)
        self.api("destroy_room", **THE_ROOM)
        self.settle("muc_online_rooms", [], service=SERVICE)

    def test_a_missing_room(self):
        for what in ("options", "affiliations", "occupants", "occupants_number"):
            self.api(f"get_room_{what}", **NO_ROOM)
        self.api("get_subscribers", **NO_ROOM)
        self.api("destroy_room", **NO_ROOM)
        self.api("change_room_option", **NO_ROOM, option="title", value="Garden")
        self.api("get_room_affiliation", **NO_ROOM, jid=ADMIN)
        self.api("set_room_affiliation", **NO_ROOM, jid=ADMIN, affiliation="member")
        self.api("subscribe_room", user=ADMIN, nick="Admin", room=ROOM, nodes=f"{NODES}messages")
        self.api("unsubscribe_room", user=ADMIN, room=ROOM)

    def test_options_of_a_new_room(self):
        self.create_room(**OPTIONS)
        self.room_options(**OPTION_DIFFERENCES)

    def test_changes_of_room_options(self):
        self.api("create_room_with_opts", **THE_ROOM, host=HOST, options={"title": "Yard"})
        self.room_options(["title"])
        for option, value in OPTIONS.items():
            self.api("change_room_option", **THE_ROOM, option=option, value=value)
        self.api("change_room_option", INVALID_INPUT, **THE_ROOM, option="unknown", value="true")
        self.api("change_room_option", INVALID_INPUT, **THE_ROOM, option="max_users", value="many")
        self.room_options(**OPTION_DIFFERENCES)

    def test_affiliations(self):
        self.register("bob")
        self.create_room(persistent="true")
        for affiliation in ("member", "admin", "outcast", "none", "owner", "wrong"):
            self.api("set_room_affiliation", **THE_ROOM, jid="bob@localhost", affiliation=affiliation)
            self.api("get_room_affiliation", **THE_ROOM, jid="bob@localhost")
            self.api("get_room_affiliations", **THE_ROOM)
        keeps_the_only_owner = Only(["api: 200 0"], ["api: 400 *"])
        self.api("set_room_affiliation", keeps_the_only_owner, **THE_ROOM, jid="bob@localhost", affiliation="none")

    def test_invitations(self):
        self.online("alice", "bob")
        self.create_room()
        for text, attributes in (("secret", " password='secret' reason='secret'"), ("none", "")):
            invitation = f"<x xmlns='jabber:x:conference' jid='{ROOM}'{attributes}/></message>"
            starts = [f"{it}: <message from='{ROOM}' to='{it}@{HOST}'>" for it in ("alice", "bob")]
            archived = Only([it + invitation for it in starts], [f"{it}<stanza-id */>{invitation}" for it in starts])
            users = "alice@localhost:bob@localhost"
            self.api("send_direct_invitation", archived, **THE_ROOM, password=text, reason=text, users=users)

    def test_subscriptions(self):
        self.online("alice", "bob")
        self.create_room(persistent="true")
        request = {"room": ROOM, "nodes": f"{NODES}messages,{NODES}subject"}
        self.api("subscribe_room", user="bob@localhost", nick="Bob", **request)
        self.api("change_room_option", **THE_ROOM, option="allow_subscription", value="true")
        for user, nick in (("bob@localhost/phone", "Bob"), ("alice@localhost", "Bob"), (ADMIN, ""), ("@", "At")):
            self.api("subscribe_room", user=user, nick=nick, **request)
        self.api("subscribe_room_many", users=[{"jid": "alice@localhost", "nick": "Alice"}], **request)
        for _ in range(2):
            self.api("get_subscribers", **THE_ROOM)
            self.api("get_user_subscriptions", **BOB)
            self.message("groupchat", "alice@localhost", ROOM)
            self.api("unsubscribe_room", user="bob@localhost", room=ROOM)
        self.api("unsubscribe_room", user="bob@localhost", room="@")

    def test_messages_to_a_room(self):
        self.online("alice")
        self.create_room()
        self.join("alice")
        self.message("groupchat", "nobody@localhost", ROOM, only=Only(["api: 200 0"], ["api: 200 1"]))
        self.message("groupchat", ADMIN, ROOM, only=Only(rookery=["alice: <message *type='groupchat'><body>*"]))
        self.message("groupchat", "alice@localhost/phone", ROOM)

    def test_the_library_xmpp_backends(self):
        for side in self.sides:
            with self.subTest(type(side.server).__name__):
                self.drive_with_library(side)

    def drive_with_library(self, side):
        port = side.server.ports[side.server.api_listener]
        backend = EjabberdRestBackend(f"http://127.0.0.1:{port}/api/", ADMIN, side.server.api_password)
        self.assertGreaterEqual(backend.api_version, (23, 1))
        self.assertEqual(backend.all_domains(), [HOST])
        # On Rookery, the library logs that `set_last` is missing, and continues.
        backend.create_user("alice", HOST, "the first one")
        self.assertRaises(UserExists, backend.create_user, "alice", HOST, PASSWORD)
        self.assertEqual(backend.all_users(HOST), {"admin", "alice"})
        backend.set_password("alice", HOST, PASSWORD)
        self.assertTrue(backend.check_password("alice", HOST, PASSWORD))
        self.assertRaises(UserNotFound, backend.set_password, "nobody", HOST, PASSWORD)
        self.assertRaises(UserNotFound, backend.get_last_activity, "nobody", HOST)

        side.login("alice")
        for [session] in (backend.user_sessions("alice", HOST), backend.all_user_sessions()):
            self.assertEqual((session.resource, str(session.ip_address)), ("phone", "127.0.0.1"))
        self.assertEqual(backend.stats("online_users"), 1)
        self.assertIsNotNone(backend.get_last_activity("alice", HOST))
        backend.message_user("alice", HOST, "News", "hello")
        wait_for(lambda: any("<body>hello</body>" in it for it in side.collect()))
        backend.stop_user_session("alice", HOST, "phone", "enough")
        wait_for(lambda: not backend.user_sessions("alice", HOST))
        side.logout("alice")

        backend.block_user("alice", HOST)
        self.assertFalse(backend.check_password("alice", HOST, PASSWORD))
        backend.remove_user("alice", HOST)
        self.assertFalse(backend.user_exists("alice", HOST))
