//! XEP-0045 §6.4, §6.5 and §7.12: service discovery for a room.

use std::collections::BTreeSet;

use rookery_delivery::RequestTarget;
use rookery_stanza::payload::data_form::{DataForm, FormField, FormFieldType, FormType};
use rookery_stanza::payload::mucsub;
use rookery_stanza::{Condition, Jid, StanzaError, ns as names};
use rookery_xml::Element;

use super::{Room, refuse};
use crate::affiliation::Affiliation;
use crate::ns;

/// The disco node that returns the user's reserved nickname.
const OWN_NICK: &str = "x-roomuser-item";
/// The disco node for the namespaces that a room allows.
const TRAFFIC: &str = "http://jabber.org/protocol/muc#traffic";

/// The disco features of every room.
const FEATURES: [&str; 24] = [
    names::DISCO_INFO,
    names::DISCO_ITEMS,
    ns::MUC,
    ns::STABLE_ID,
    ns::SELF_PING,
    ns::REGISTER_FORM,
    ns::REQUEST,
    ns::ROOM_CONFIG,
    ns::ROOM_INFO,
    ns::REGISTER,
    ns::VCARD,
    ns::OCCUPANT_ID,
    ns::MODERATION,
    ns::LEGACY_MODERATION,
    names::ARCHIVE,
    names::ARCHIVE_V1,
    ns::ARCHIVE_EXTENDED,
    names::STANZA_ID,
    names::RETRACTION,
    ns::TOMBSTONES,
    ns::HATS,
    names::COMMANDS,
    names::DATA_FORMS,
    names::PING,
];

impl Room {
    pub(super) fn info(&self, query: &Element, from: &Jid) -> Result<Element, Box<StanzaError>> {
        match query.attribute("node") {
            None | Some("") => {}
            Some(OWN_NICK) => return Ok(self.reserved_nick_info(from)),
            // XEP-0045 §18.1.1: `service-unavailable` tells the client that the room allows all namespaces.
            Some(TRAFFIC) => return refuse(Condition::ServiceUnavailable),
            Some(node) => return self.command_info(node, from),
        }
        if self.access.is_locked && self.requester(from).affiliation != Affiliation::Owner {
            return refuse(Condition::ItemNotFound);
        }
        let about = &self.access.settings.about;
        let (access, talk, visibility) = (
            &self.access.settings.access,
            &self.access.settings.messaging,
            &self.access.settings.visibility,
        );
        let name = Some(about.name.as_str()).filter(|name| !name.is_empty());
        let name = name.or(self.jid.local()).unwrap_or_default();
        let identity = Element::new("identity", names::DISCO_INFO)
            .with_attribute("category", "conference")
            .with_attribute("type", "text")
            .with_attribute("name", name.to_owned());
        let either = |is, one, other| if is { one } else { other };
        let of_settings = [
            either(access.is_public, "muc_public", "muc_hidden"),
            either(access.is_persistent, "muc_persistent", "muc_temporary"),
            either(access.is_members_only, "muc_membersonly", "muc_open"),
            either(talk.is_moderated, "muc_moderated", "muc_unmoderated"),
            either(
                visibility.shows_jids,
                "muc_nonanonymous",
                "muc_semianonymous",
            ),
            either(
                access.password.is_some(),
                "muc_passwordprotected",
                "muc_unsecured",
            ),
        ];
        let is_searchable = self.shared_config.searchable.contains(self.jid.domain());
        let search = is_searchable.then_some(names::FULL_TEXT_SEARCH);
        let optional = search
            .into_iter()
            .chain(access.allows_subscription.then_some(mucsub::NAMESPACE));
        let features = FEATURES.into_iter().chain(of_settings).chain(optional);
        let is_of_archive =
            |var: &str| var.starts_with("urn:xmpp:mam:") || var == names::FULL_TEXT_SEARCH;
        let features = features.filter(|var| self.access.has_archive() || !is_of_archive(var));
        let query = Element::new("query", names::DISCO_INFO).with_child(identity);
        let features = features.map(str::to_owned).chain(self.app_namespaces());
        let query = features.fold(query, |query, var| {
            query.with_child(Element::new("feature", names::DISCO_INFO).with_attribute("var", var))
        });
        Ok(query.with_child(self.room_info_form(from).to_element()))
    }

    /// The namespaces that the provider's backend answers for the room.
    fn app_namespaces(&self) -> BTreeSet<String> {
        let target = RequestTarget::Rooms(self.jid.domain());
        self.shared_config
            .hooks
            .app_request_kinds(target)
            .namespaces
    }

    /// Builds the `muc#roominfo` form for the room's disco#info response (XEP-0045 §16.5.4).
    fn room_info_form(&self, user: &Jid) -> DataForm {
        let (access, talk) = (
            &self.access.settings.access,
            &self.access.settings.messaging,
        );
        let about = &self.access.settings.about;
        let line = |name, value: String| (!value.is_empty()).then(|| text(name, &value));
        let flag = |name: &'static str, is_on: bool| {
            let field = FormField::new(name).with_type(FormFieldType::Boolean);
            Some(field.with_value(if is_on { "1" } else { "0" }))
        };
        let has_details = self.access.shows_details(&self.requester(user));
        let subject = if has_details {
            self.subject_text()
        } else {
            String::new()
        };
        let owners = self
            .access
            .affiliations
            .with_affiliation(Affiliation::Owner);
        let owners = owners.filter(|_| has_details && self.access.settings.visibility.shows_jids);
        let owners: Vec<String> = owners.map(|(account, _)| account.to_string()).collect();
        let contacts = FormField::new("muc#roominfo_contactjid").with_type(FormFieldType::JidMulti);
        let contacts = (!owners.is_empty()).then(|| contacts.with_values(owners));
        let fields = [
            Some(text("muc#roominfo_description", &about.description)),
            Some(text("muc#roominfo_lang", &about.language)),
            line("muc#roominfo_subject", subject),
            flag("muc#roominfo_subjectmod", talk.anybody_changes_subject),
            flag("muc#roomconfig_changesubject", talk.anybody_changes_subject),
            flag(
                "muc#roomconfig_allowinvites",
                access.members_invite || !access.is_members_only,
            ),
            line(
                "muc#roomconfig_allowpm",
                talk.private_messages.as_str().to_owned(),
            ),
            line("muc#roominfo_occupants", self.occupants.len().to_string()),
            line("muc#maxhistoryfetch", talk.history.to_string()),
            Some(text("muc#roomconfig_roomname", &about.name)),
            line("muc#roomconfig_pubsub", about.pubsub.clone()),
            line("hats#hash", self.hats.hash().unwrap_or_default()),
            contacts,
            self.avatar_hash().map(|hash| {
                let field =
                    FormField::new("muc#roominfo_avatarhash").with_type(FormFieldType::TextMulti);
                field.with_value(hash)
            }),
        ];
        let form = DataForm::of_kind(FormType::Result, ns::ROOM_INFO);
        fields
            .into_iter()
            .flatten()
            .fold(form, DataForm::with_field)
    }

    fn reserved_nick_info(&self, from: &Jid) -> Element {
        let query = Element::new("query", names::DISCO_INFO).with_attribute("node", OWN_NICK);
        match self.access.affiliations.get(&from.bare()).nick {
            Some(nick) => query.with_child(
                Element::new("identity", names::DISCO_INFO)
                    .with_attribute("category", "conference")
                    .with_attribute("type", "text")
                    .with_attribute("name", nick),
            ),
            None => query,
        }
    }

    /// Answers disco#items with the room's occupants (§6.5), or with its ad-hoc commands for the commands node.
    pub(super) fn items(&self, query: &Element, from: &Jid) -> Element {
        if query.attribute("node") == Some(names::COMMANDS) {
            return self.commands(from);
        }
        let answer = Element::new("query", names::DISCO_ITEMS);
        if query.attribute("node").is_some() || !self.access.shows_occupants(&self.requester(from))
        {
            return answer;
        }
        let occupants = self
            .occupants
            .iter()
            .filter(|it| self.access.announces(it.role));
        occupants.fold(answer, |answer, occupant| {
            let item = Element::new("item", names::DISCO_ITEMS);
            answer.with_child(item.with_attribute("jid", occupant.address.to_string()))
        })
    }
}

/// A field that is listed even if it is empty.
fn text(name: &'static str, value: &str) -> FormField {
    let field = FormField::new(name).with_type(FormFieldType::TextSingle);
    field.with_values((!value.is_empty()).then(|| value.to_owned()))
}
