"""What the users do on the old server, before the first pass and between the passes."""

from pykit.client import MUC, PUBSUB, escape, form
from servers import HOST, PLAIN_HOST, Ejabberd, Server
from user import PASSWORD, User

ALICE, BOB = f"alice@{HOST}", f"bob@{PLAIN_HOST}"
#: Has offline messages and a subscription request.
ABSENT = f"absent@{HOST}"
STRANGER = f"stranger@{HOST}"
#: Nodeprep accepts the first name and folds the second; PRECIS does neither.
OLD_NAMES = f"star★@{HOST}", f"Fußball@{HOST}"
#: Between the passes, these are deleted, registered, and given a new password.
LEAVER, NEWCOMER, RETURNER = f"leaver@{HOST}", f"newcomer@{HOST}", f"returner@{HOST}"
NEW_PASSWORD = "another one"
#: On ejabberd, has a push registration and a MUC/Sub subscription.
MOBILE = f"mobile@{HOST}"

ROOMS = [f"{it}@conference.{HOST}" for it in ("anonymous", "members", "locked", "destroyed")]
ANONYMOUS_ROOM, MEMBERS_ROOM, LOCKED_ROOM, DESTROYED_ROOM = ROOMS
ROOM_PASSWORD = "sesame"
SERVICE = f"pubsub.{HOST}"
#: The owner, name and access model of each node. Without a model, the old server's default applies.
NODES = [
    (ALICE, "urn:xmpp:omemo:2:bundles", "open"),
    (ALICE, "urn:example:mood", ""),
    (ALICE, "urn:example:diary", "whitelist"),
    (SERVICE, "news/local", ""),
    (SERVICE, "minutes", "whitelist"),
]
#: Needs escapes in XML, SQL, Lua and Erlang.
AWKWARD_TEXT = 'it\'s "ü" <&> \\n \\N 100% 🐦'
AWKWARD = escape(AWKWARD_TEXT)
PAYLOAD = f"<data xmlns='urn:example:data' note='{AWKWARD}'>one\n\ttwo<part xml:lang='de'/>{AWKWARD}</data>"
FILE = bytes(range(256)) * 8


def fill(server: Server) -> None:
    for jid in (ALICE, BOB, ABSENT, STRANGER, LEAVER, RETURNER, MOBILE, *OLD_NAMES):
        with User(server, jid, register=True) as user:
            user.set(f"<vCard xmlns='vcard-temp'><FN>{jid} {AWKWARD}</FN></vCard>")
    with User(server, ALICE) as alice, User(server, BOB) as bob:
        alice.go_online()
        bob.go_online()
        _contacts(alice, bob)
        _settings(alice)
        for number in range(3):
            for sender, recipient in ((alice, bob), (bob, alice)):
                sender.write(recipient.jid, f"{number} {AWKWARD_TEXT}", PAYLOAD)
                recipient.receive("message", "urn:example:data")
        for jid in (ABSENT, LEAVER, RETURNER, OLD_NAMES[0]):
            alice.write(jid, "while you were away", PAYLOAD)
        _nodes(alice)
        _rooms(alice, bob)


def _contact(user: User, item: str) -> None:
    user.set(f"<query xmlns='jabber:iq:roster'>{item}</query>")


def _contacts(alice: User, bob: User) -> None:
    _contact(alice, f"<item jid='{BOB}' name='{AWKWARD}'><group>Work</group><group>Föhn</group></item>")
    for jid in ("former@remote.test", "gateway.remote.test", OLD_NAMES[0]):
        _contact(alice, f"<item jid='{jid}'/>")
    for user, contact in ((alice, bob), (bob, alice)):
        user.send(f"<presence to='{contact.jid}' type='subscribe'/>")
        contact.receive("presence", 'type="subscribe"')
        contact.send(f"<presence to='{user.jid}' type='subscribed'/>")
        user.receive("presence", f'from="{contact.jid}/phone"')
    alice.send(f"<presence to='{ABSENT}' type='subscribe'/>")


def _settings(alice: User) -> None:
    alice.set(f"<query xmlns='jabber:iq:private'>{PAYLOAD}</query>")
    alice.set("<block xmlns='urn:xmpp:blocking'><item jid='spam.test'/><item jid='pest@remote.test'/></block>")
    lists = f"<always><jid>{BOB}</jid></always><never><jid>{STRANGER}</jid></never>"
    alice.set(f"<prefs xmlns='urn:xmpp:mam:2' default='always'>{lists}</prefs>")


def publish(alice: User, owner: str, node: str, item: str) -> None:
    alice.pubsub(f"<publish node='{node}'><item id='{item}'>{PAYLOAD}</item></publish>", owner)


def _nodes(alice: User) -> None:
    for owner, node, access in NODES:
        options = form(f"{PUBSUB}#node_config", "pubsub#", max_items=5, **({"access_model": access} if access else {}))
        alice.pubsub(f"<create node='{node}'/><configure>{options}</configure>", owner)
        for item in ("first", "second"):
            publish(alice, owner, node, item)
    member = f"<affiliation jid='{BOB}' affiliation='member'/>"
    alice.pubsub(f"<affiliations node='minutes'>{member}</affiliations>", SERVICE, "#owner")


def _configure(alice: User, room: str, **options: object) -> None:
    alice.set(f"<query xmlns='{MUC}#owner'>{form(f'{MUC}#roomconfig', 'muc#roomconfig_', **options)}</query>", room)


def _affiliate(alice: User, room: str, jid: str, affiliation: str) -> None:
    alice.set(f"<query xmlns='{MUC}#admin'><item jid='{jid}' affiliation='{affiliation}'/></query>", room)


def _rooms(alice: User, bob: User) -> None:
    for room in ROOMS:
        alice.send(f"<presence to='{room}/Owl'><x xmlns='{MUC}'/></presence>")
        alice.receive("presence", room)
        _configure(alice, room, persistentroom=1, roomname=AWKWARD_TEXT)
        alice.send(f"<message to='{room}' type='groupchat'><subject>{AWKWARD}</subject></message>")
        alice.write(room, "welcome", PAYLOAD, "groupchat")
    _configure(alice, MEMBERS_ROOM, membersonly=1, publicroom=0, whois="anyone")
    _configure(alice, LOCKED_ROOM, passwordprotectedroom=1, roomsecret=ROOM_PASSWORD)
    for jid, affiliation in ((BOB, "admin"), (ABSENT, "member"), (STRANGER, "member"), ("spam.test", "outcast")):
        _affiliate(alice, MEMBERS_ROOM, jid, affiliation)
    bob.join(ANONYMOUS_ROOM, "Fox")
    bob.write(ANONYMOUS_ROOM, "guess who", kind="groupchat")


def fill_ejabberd(server: Ejabberd) -> None:
    """Uses the features that Prosody lacks."""
    server.call("srg_create", group="team", host=HOST, label="Team", description="", display="team")
    for user in ("mobile", "returner"):
        server.call("srg_user_add", user=user, host=HOST, group="team", grouphost=HOST)
    with User(server, MOBILE) as mobile:
        item = "<item type='jid' value='loud.test' action='deny' order='7'><message/></item>"
        mobile.set(f"<query xmlns='jabber:iq:privacy'><list name='quiet'>{item}</list></query>")
        event = "<event node='urn:xmpp:mucsub:nodes:messages'/>"
        mobile.set(f"<subscribe xmlns='urn:xmpp:mucsub:0' nick='Bat'>{event}</subscribe>", ANONYMOUS_ROOM)


def enable_push(server: Ejabberd) -> None:
    """The stranger's client plays the push service."""
    with User(server, MOBILE) as mobile:
        options = form(f"{PUBSUB}#publish-options", secret="push-secret")
        mobile.set(f"<enable xmlns='urn:xmpp:push:0' jid='{STRANGER}/phone' node='device'>{options}</enable>")


def upload(server: Server, file_name: str) -> str:
    """Returns the link to a new file of Alice."""
    with User(server, ALICE) as alice:
        file = f"filename='{file_name}' size='{len(FILE)}' content-type='image/png'"
        slot = alice.get(f"<request xmlns='urn:xmpp:http:upload:0' {file}/>", f"upload.{HOST}")
    (put,), (get,) = slot.findall(".//{*}put"), slot.findall(".//{*}get")
    headers = {it.attrib["name"]: it.text or "" for it in put} | {"Content-Type": "image/png"}
    assert server.http("PUT", put.attrib["url"], FILE, **headers)[0] == 201
    return get.attrib["url"]


def change(server: Server) -> None:
    with User(server, LEAVER) as leaver:
        leaver.register("<remove/>")
    with User(server, NEWCOMER, register=True) as newcomer:
        newcomer.write(ABSENT, "I am new here")
    with User(server, RETURNER) as returner:
        returner.go_online()
        returner.receive("message", "while you were away")
        returner.register(f"<username>returner</username><password>{NEW_PASSWORD}</password>")
    with User(server, ALICE) as alice:
        _contact(alice, "<item jid='former@remote.test' subscription='remove'/>")
        alice.set("<unblock xmlns='urn:xmpp:blocking'><item jid='pest@remote.test'/></unblock>")
        alice.write(ABSENT, "still away?")
        for owner, node, _ in NODES:
            alice.pubsub(f"<retract node='{node}'><item id='first'/></retract>", owner)
            publish(alice, owner, node, "third")
        alice.join(ANONYMOUS_ROOM, "Owl")
        alice.write(ANONYMOUS_ROOM, "we move tonight", kind="groupchat")
        _affiliate(alice, MEMBERS_ROOM, STRANGER, "none")
        alice.set(f"<query xmlns='{MUC}#owner'><destroy/></query>", DESTROYED_ROOM)


def password(jid: str) -> str:
    """An account's password after the changes."""
    return NEW_PASSWORD if jid == RETURNER else PASSWORD
