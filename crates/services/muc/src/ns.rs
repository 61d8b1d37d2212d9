//! XML namespaces used by rooms.

/// The namespace of join presences, which is also the disco feature for MUC.
pub(crate) const MUC: &str = "http://jabber.org/protocol/muc";
/// The namespace of the `<x/>` element that carries occupant information and status codes.
pub(crate) const USER: &str = "http://jabber.org/protocol/muc#user";
/// The namespace of admin requests, which read and change roles and affiliations.
pub(crate) const ADMIN: &str = "http://jabber.org/protocol/muc#admin";
/// The namespace of owner requests, which configure or destroy a room.
pub(crate) const OWNER: &str = "http://jabber.org/protocol/muc#owner";
/// The room configuration form.
pub(crate) const ROOM_CONFIG: &str = "http://jabber.org/protocol/muc#roomconfig";
/// The room information form in disco#info.
pub(crate) const ROOM_INFO: &str = "http://jabber.org/protocol/muc#roominfo";
/// The registration form.
pub(crate) const REGISTER_FORM: &str = "http://jabber.org/protocol/muc#register";
/// The voice request form.
pub(crate) const REQUEST: &str = "http://jabber.org/protocol/muc#request";
/// Disco feature: messages keep their `id`.
pub(crate) const STABLE_ID: &str = "http://jabber.org/protocol/muc#stable_id";
/// XEP-0410: the disco feature by which a room announces that it answers self-pings itself.
pub(crate) const SELF_PING: &str = "http://jabber.org/protocol/muc#self-ping-optimization";
/// XEP-0077: registration.
pub(crate) const REGISTER: &str = "jabber:iq:register";
/// XEP-0054: vCards.
pub(crate) const VCARD: &str = "vcard-temp";
/// XEP-0060: publish-subscribe.
pub(crate) const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
/// XEP-0421: occupant ids.
pub(crate) const OCCUPANT_ID: &str = "urn:xmpp:occupant-id:0";
/// XEP-0317: hats.
pub(crate) const HATS: &str = "urn:xmpp:hats:0";
/// XEP-0317: the namespace of the ad-hoc commands that manage hats, and of their forms.
pub(crate) const HATS_COMMANDS: &str = "urn:xmpp:hats:commands";
/// XEP-0424: the disco feature that announces that retracted messages leave a tombstone in the archive.
pub(crate) const TOMBSTONES: &str = "urn:xmpp:message-retract:1#tombstone";
/// XEP-0425: moderated retraction.
pub(crate) const MODERATION: &str = "urn:xmpp:message-moderate:1";
/// XEP-0425 before version 0.3, which many clients still implement.
pub(crate) const LEGACY_MODERATION: &str = "urn:xmpp:message-moderate:0";
/// XEP-0424 before version 0.4.
pub(crate) const LEGACY_RETRACTION: &str = "urn:xmpp:message-retract:0";
/// XEP-0422: message fastening, whose `<apply-to/>` wraps moderation requests of the legacy protocol.
pub(crate) const FASTENING: &str = "urn:xmpp:fasten:0";
/// XEP-0313: the disco feature for extended archive queries, which select by id and can reverse a page.
pub(crate) const ARCHIVE_EXTENDED: &str = "urn:xmpp:mam:2#extended";
/// XEP-0433: channel search.
pub(crate) const CHANNEL_SEARCH: &str = "urn:xmpp:channel-search:0:search";
/// The forerunner of XEP-0433, which Gajim uses.
pub(crate) const LEGACY_CHANNEL_SEARCH: &str = "https://xmlns.zombofant.net/muclumbus/search/1.0";
/// The namespace of the element with which the server marks a message that it posts for a user.
pub(crate) const POST: &str = "urn:rookery:muc:post";
/// XEP-0308: corrections of earlier messages.
pub(crate) const CORRECTION: &str = "urn:xmpp:message-correct:0";
/// The operator's request to erase a list of messages.
pub(crate) const ERASE: &str = "urn:rookery:muc:erase";
