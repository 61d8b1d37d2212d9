"""MUC/Sub on the wire. In each test, Alice owns the room and is in it, and Bob is online."""

from ejabberd.comparison import MUC, SAME, Comparison, Only
from ejabberd.normalise import MUCSUB, NODES
from ejabberd.servers import HOST, ROOM, SERVICE

TYPING = "<composing xmlns='http://jabber.org/protocol/chatstates'/>"
NO_STORE = "<body>fleeting</body><no-store xmlns='urn:xmpp:hints'/>"
MISSING_ROOM = f"missing@{SERVICE}"
PUSH = "push: <iq *<notification *"


def event(client, node, content=""):
    return f"{client}: <message *<items node='{NODES}{node}'>*{content}*"


def form(kind, fields):
    values = "".join(f"<field var='{key}'><value>{it}</value></field>" for key, it in fields.items())
    return f"<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'><value>{kind}</value></field>{values}</x>"


class MucSub(Comparison):
    def setUp(self):
        super().setUp()
        self.online("alice", "bob")
        self.join("alice")
        self.configure(allow_subscription=1, moderatedroom=0, changesubject=1, whois="moderators")

    def configure(self, only=SAME, **options):
        fields = {key if "_" in key else f"muc#roomconfig_{key}": it for key, it in options.items()}
        self.iq("alice", "set", f"<query xmlns='{MUC}#owner'>{form(f'{MUC}#roomconfig', fields)}</query>", only=only)

    def administer(self, item, only=SAME):
        self.iq("alice", "set", f"<query xmlns='{MUC}#admin'><item {item}/></query>", only=only)

    def affiliate(self, user, affiliation, only=SAME):
        self.administer(f"jid='{user}@{HOST}' affiliation='{affiliation}'", only)

    def destroy(self):
        self.iq("alice", "set", f"<query xmlns='{MUC}#owner'><destroy><reason>over</reason></destroy></query>")

    def leave(self, client, nick=""):
        self.send(client, f"<presence type='unavailable' to='{ROOM}/{nick or client.title()}'/>")

    def unsubscribe(self, client, attributes="", to=ROOM):
        self.iq(client, "set", f"<unsubscribe xmlns='{MUCSUB}' {attributes}/>", to)

    def subscriptions(self, client, to=ROOM, only=SAME):
        self.iq(client, "get", f"<subscriptions xmlns='{MUCSUB}'/>", to, only)

    def disco(self, kind, to=ROOM):
        self.iq("bob", "get", f"<query xmlns='http://jabber.org/protocol/disco#{kind}'/>", to)

    def archive(self, fields=None, page="", to="bob@localhost", only=SAME):
        query = form("urn:xmpp:mam:2", fields or {})
        query += f"<set xmlns='http://jabber.org/protocol/rsm'>{page}</set>" if page else ""
        self.iq("bob", "set", f"<query xmlns='urn:xmpp:mam:2'>{query}</query>", to, only)

    def enable_push(self):
        self.online("push")
        self.iq("bob", "set", "<enable xmlns='urn:xmpp:push:0' jid='push@localhost/phone' node='n'/>", "bob@localhost")

    def visit(self):
        """Carol joins, changes her status, affiliation and nickname, and leaves."""
        self.online("carol")
        self.join("carol")
        self.send("carol", f"<presence to='{ROOM}/Carol'><show>away</show></presence>")
        self.affiliate("carol", "member")
        self.send("carol", f"<presence to='{ROOM}/Caro'><show>away</show></presence>")
        self.leave("carol", "Caro")

    def test_subscribing_again_replaces_nickname_and_nodes(self):
        for nodes in ("messages subject presence participants affiliations config system", "", "unknown messages"):
            self.subscribe("bob", nodes, nick=f"Bob {len(nodes)}")
            self.subscriptions("alice")
            self.write("bob")
        self.unsubscribe("bob")
        self.unsubscribe("bob")
        self.write("alice")
        self.write("bob")

    def test_malformed_and_misdirected_requests(self):
        self.iq("bob", "set", f"<subscribe xmlns='{MUCSUB}'/>")
        self.iq("bob", "get", f"<subscribe xmlns='{MUCSUB}' nick='Bob'/>")
        self.iq("bob", "get", f"<unsubscribe xmlns='{MUCSUB}'/>")
        self.subscribe("bob", nick="")
        self.subscribe("alice", jid="@")
        self.subscribe("bob", to=SERVICE)
        self.unsubscribe("bob", to=MISSING_ROOM)
        self.subscriptions("bob", MISSING_ROOM)

    def test_a_subscription_passes_the_checks_of_a_join(self):
        self.configure(membersonly=1)
        self.subscribe("bob")
        self.affiliate("bob", "outcast")
        self.subscribe("bob")
        self.affiliate("bob", "member")
        self.configure(passwordprotectedroom=1, roomsecret="secret")
        self.subscribe("bob")
        self.subscribe("bob", password="wrong")
        self.subscribe("bob", password="secret")

    def test_occupants_and_subscribers_share_the_nicknames(self):
        self.online("carol")
        self.subscribe("bob", nick="Alice")
        self.subscribe("bob")
        self.subscribe("carol", nick="Bob")
        self.join("carol", "Bob")
        self.send("alice", f"<presence to='{ROOM}/Bob'/>")
        self.subscribe("carol")
        self.subscribe("carol", nick="Bob")
        self.unsubscribe("bob")
        self.subscribe("carol", nick="Bob")

    def test_only_moderators_act_for_others(self):
        self.online("carol")
        for act in (
            lambda client: self.subscribe(client, nick="Carol", jid="carol@localhost"),
            lambda client: self.unsubscribe(client, "jid='carol@localhost'"),
        ):
            for client in ("bob", "alice"):
                act(client)
                self.write("alice")

    def test_the_list_of_a_room_respects_anonymity(self):
        self.subscriptions("alice")
        self.subscriptions("bob")
        self.subscribe("alice", "subject")
        self.subscribe("bob", "messages subject")
        self.subscriptions("alice")
        self.subscriptions("bob")
        self.configure(whois="anyone")
        self.subscriptions("bob")

    def test_the_service_lists_the_rooms_of_a_user(self):
        self.subscriptions("bob", SERVICE)
        self.subscribe("bob")
        self.subscribe("bob", "subject config", MISSING_ROOM, nick="Robert")
        self.subscriptions("bob", SERVICE)
        self.subscriptions("alice", SERVICE)
        self.unsubscribe("bob")
        self.subscriptions("bob", SERVICE)

    def test_disco_and_the_room_option(self):
        self.disco("info", SERVICE)
        self.disco("info")
        self.configure(allow_subscription=0)
        self.disco("info")
        self.subscribe("bob")
        self.unsubscribe("bob")

    def test_a_subscriber_keeps_and_creates_a_temporary_room(self):
        self.subscribe("bob")
        self.leave("alice")
        self.disco("items")
        self.write("bob")
        self.unsubscribe("bob")
        self.disco("info")
        self.subscribe("bob")
        self.iq("bob", "get", f"<query xmlns='{MUC}#admin'><item affiliation='owner'/></query>")
        self.subscribe("alice")
        self.write("alice")

    def test_node_messages(self):
        self.login("bob/tablet")
        self.subscribe("bob")
        for payload in ("<body>é &amp; 🐦</body><x xmlns='urn:example' a='b'/>", TYPING, NO_STORE):
            self.write("alice", payload)
            self.write("bob/tablet", payload)
        self.write("alice", "<subject>unseen</subject>")
        self.configure(whois="anyone")
        self.write("alice")

    def test_node_subject(self):
        self.subscribe("bob", "subject")
        self.write("alice")
        self.write("alice", "<subject>first</subject>")
        self.write("bob", "<subject>second</subject>")
        self.configure(changesubject=0)
        self.write("bob", "<subject>third</subject>")

    def test_node_presence(self):
        self.subscribe("bob", "presence")
        self.visit()

    def test_node_participants(self):
        self.configure(whois="anyone")
        self.subscribe("bob", "participants")
        self.visit()

    def test_node_affiliations(self):
        self.subscribe("bob", "affiliations")
        self.visit()

    def test_an_event_of_two_nodes_arrives_on_both(self):
        self.subscribe("bob", "presence participants")
        self.leave("alice")
        self.join("alice")

    def test_node_subscribers(self):
        self.online("carol")
        self.subscribe("alice", "subscribers")
        self.subscribe("bob", "subscribers")
        self.subscribe("carol")
        self.subscribe("carol", nick="Caro")
        self.affiliate("carol", "outcast")
        self.unsubscribe("bob")

    def test_node_config(self):
        self.subscribe("bob", "config")
        self.configure(roomname="Garden")
        self.configure(whois="anyone")
        self.destroy()
        self.subscriptions("bob", SERVICE)

    def test_members_by_default_gives_voice(self):
        self.subscribe("bob")
        for value in (1, 0):
            self.configure(moderatedroom=1, members_by_default=value)
            self.write("bob")
        self.affiliate("bob", "member")
        self.write("bob")

    def test_private_messages_without_joining(self):
        self.online("carol")
        self.subscribe("bob")
        self.write("bob", nick="Alice")
        self.write("alice", nick="Bob")
        self.write("bob", nick="Nobody")
        self.write("carol", nick="Bob")
        self.subscribe("carol")
        self.logout("bob")
        self.write("carol", nick="Bob")
        self.login("bob")

    def test_a_subscriber_in_the_room_gets_no_wrappers(self):
        self.subscribe("bob")
        self.join("bob")
        self.write("alice")
        self.leave("bob")
        self.write("alice")
        self.logout("bob")
        self.login("bob")

    def test_offline_messages_arrive_once_and_in_order(self):
        self.write("alice", "<body>before the subscription</body>")
        self.subscribe("bob", "messages subject")
        self.write("alice", "<body>live</body>")
        self.logout("bob")
        for payload in ("<body>first</body>", TYPING, NO_STORE, "<subject>second</subject>", "<body>third</body>"):
            self.write("alice", payload)
        self.login("bob")
        self.logout("bob")
        self.login("bob")
        self.write("alice")

    def test_offline_subscribers_learn_of_the_destruction(self):
        self.subscribe("bob", "config")
        self.logout("bob")
        self.configure(roomname="Garden")
        self.destroy()
        self.login("bob")

    def test_the_own_archive_merges_wrappers_with_chats(self):
        self.write("alice", "<body>before the subscription</body>")
        self.subscribe("bob")
        self.write("alice")
        self.send("alice", "<message type='chat' id='m0' to='bob@localhost'><body>direct</body></message>")
        self.write("bob")
        self.write("alice", TYPING)
        self.write("alice")
        self.archive()
        self.archive({"with": ROOM})
        self.archive({"with": "alice@localhost"})
        self.archive({"end": "2000-01-01T00:00:00Z"})
        self.archive(page="<max>0</max>")
        for cursor in ("", "<after>[bob:m2]</after>", "<before/>", "<before>[bob:m5]</before>"):
            self.archive(page=f"<max>2</max>{cursor}")

    def test_a_subscriber_reads_the_archive_of_the_room(self):
        self.subscribe("bob")
        self.write("alice")
        self.write("bob")
        self.archive(page="<after>[room:m1]</after>", to=ROOM)

    def test_push_shows_the_inner_message(self):
        self.subscribe("bob")
        self.enable_push()
        self.logout("bob")
        self.write("alice", TYPING)
        self.write("alice")
        self.write("alice", "<body>private</body>", nick="Bob")
        self.unsubscribe("alice", "jid='bob@localhost'")
        self.write("alice")

    def test_a_ban_ends_the_subscription(self):
        self.subscribe("bob")
        self.affiliate("bob", "outcast")
        self.write("alice")
        self.write("bob")
        self.subscriptions("alice")
        self.subscriptions("bob", SERVICE)

    def assert_only_ejabberd_keeps_bob(self):
        self.write("alice", only=Only(ejabberd=[event("bob", "messages")]))
        empty = f"alice: <iq *<subscriptions xmlns='{MUCSUB}'/></iq>"
        self.subscriptions("alice", only=Only(["alice: <iq *<subscription jid='bob@localhost'*"], [empty]))

    def test_unlike_ejabberd_the_loss_of_membership_ends_the_subscription(self):
        self.configure(membersonly=1)
        self.affiliate("bob", "member")
        self.subscribe("bob")
        self.affiliate("bob", "none")
        self.assert_only_ejabberd_keeps_bob()

    def test_unlike_ejabberd_a_kick_ends_the_subscription(self):
        self.subscribe("bob")
        self.join("bob")
        self.administer("nick='Bob' role='none'")
        self.assert_only_ejabberd_keeps_bob()

    def test_unlike_ejabberd_deleting_the_account_ends_the_subscription(self):
        self.subscribe("bob")
        self.logout("bob")
        self.api("unregister", user="bob", host=HOST)
        self.online("bob")
        self.assert_only_ejabberd_keeps_bob()

    def test_unlike_ejabberd_a_device_in_the_room_does_not_starve_the_others(self):
        self.login("bob/tablet")
        self.subscribe("bob")
        self.join("bob")
        self.write("alice", only=Only(rookery=[event("bob/tablet", "messages", "hello")]))
        self.archive(only=Only(["bob: <iq *<fin *"], [event("bob", "messages", "hello"), "bob: <iq *<last>[bob:m1]*"]))

    def test_unlike_ejabberd_presence_is_not_archived(self):
        self.subscribe("bob", "presence")
        self.logout("bob")
        self.leave("alice")
        self.login("bob")
        self.archive(only=Only([event("bob", "presence"), "bob: <iq *<last>*"], ["bob: <iq *<fin *"]))

    def test_unlike_ejabberd_the_affiliation_of_an_absent_subscriber_is_announced(self):
        self.online("carol")
        self.subscribe("bob", "affiliations")
        self.subscribe("carol", "affiliations")
        events = [event(it, "affiliations", "affiliation='member'") for it in ("bob", "carol")]
        self.affiliate("carol", "member", Only(rookery=events))

    def test_unlike_ejabberd_the_node_subscribers_can_be_dropped(self):
        self.subscribe("bob", "subscribers")
        self.subscribe("bob", "messages")
        self.subscribe("alice", only=Only(ejabberd=[event("bob", "subscribers")]))

    def test_unlike_ejabberd_events_and_own_messages_are_not_pushed(self):
        self.subscribe("bob", "messages config")
        self.enable_push()
        self.logout("bob")
        self.configure(Only(ejabberd=[PUSH]), roomname="Garden")
        self.login("bob/tablet")
        self.write("bob/tablet", only=Only(ejabberd=[PUSH]))
