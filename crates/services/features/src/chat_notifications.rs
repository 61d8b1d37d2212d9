//! XEP-0492: Chat notification settings.
//!
//! A client stores a chat's notification setting in its bookmark. The server applies it to push notifications
//! (XEP-0357).

use std::collections::BTreeMap;

use prost::Message;
use rookery_archive::MessageContentKind;
use rookery_extension::{AccountData, AccountView};
use rookery_stanza::payload::mucsub;
use rookery_stanza::{Jid, Stanza, ns};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};
use rookery_xml::Element;

use crate::bookmarks;

const NAMESPACE: &str = "urn:xmpp:notification-settings:1";
/// COMPAT: the namespace of XEP-0492 version 0.1, which Movim writes. It selects devices by `client-type`, not by
/// disco identity.
const NAMESPACE_0: &str = "urn:xmpp:notification-settings:0";
/// The store's record kind for notification settings. Each record is named by the chat's address.
const KIND: &str = "chat_notifications";
/// The namespace of XEP-0372 references, which mark mentions in a message.
const REFERENCE: &str = "urn:xmpp:reference:0";

/// The namespace of XEP-0452: MUC Mention Notifications.
const MENTIONS: &str = "urn:xmpp:mmn:0";

/// A chat's push setting, if it is not the default of always notifying.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChatPushSetting {
    Never,
    OnMention,
}

/// An account's push notification settings, by the bare JID of the chat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChatPushSettings(BTreeMap<Box<str>, ChatPushSetting>);

#[derive(Clone, PartialEq, Message)]
struct ChatPushSettingProto {
    #[prost(bool, tag = "1")]
    on_mention: bool,
}

// === impl ChatPushSetting ===

impl ChatPushSetting {
    /// Reads from a bookmark the notification setting that applies to phones. A setting
    /// specifically for phones takes precedence over a general one (XEP-0492 §4).
    fn of(bookmark: &Element) -> Option<Self> {
        let extensions = bookmark.child("extensions", bookmarks::NODE)?;
        let notify = [NAMESPACE, NAMESPACE_0]
            .into_iter()
            .find_map(|it| extensions.child("notify", it))?;
        let specific = |setting: &&Element| {
            if let Some(client) = setting.attribute("client-type") {
                return matches!(client, "phone" | "mobile").then_some(2);
            }
            let category = setting.attribute("identity-category");
            match (category, setting.attribute("identity-type")) {
                (Some("client"), Some("phone")) => Some(2),
                (Some("client"), None) => Some(1),
                (None, None) => Some(0),
                _ => None,
            }
        };
        let fitting = notify.children().filter(|it| specific(it).is_some());
        match fitting.max_by_key(specific)?.name() {
            "never" => Some(Self::Never),
            "on-mention" => Some(Self::OnMention),
            _ => None,
        }
    }
}

impl VersionedRecord for ChatPushSetting {
    const NAME: &'static str = "notifications of a chat";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let on_mention = *self == Self::OnMention;
        ChatPushSettingProto { on_mention }.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(if ChatPushSettingProto::decode(body)?.on_mention {
            Self::OnMention
        } else {
            Self::Never
        })
    }
}

// === impl ChatPushSettings ===

impl AccountData for ChatPushSettings {
    const KIND: &'static str = KIND;

    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
        let read = |datum: &AccountRecord| {
            let setting = ChatPushSetting::from_record(&datum.value)?;
            Ok((datum.name.as_str().into(), setting))
        };
        let settings: BTreeMap<_, _> = records
            .iter()
            .map(read)
            .collect::<Result<_, StoreError>>()?;
        Ok((!settings.is_empty()).then_some(Self(settings)))
    }
}

impl ChatPushSettings {
    /// Updates a chat's setting from its changed or removed bookmark. Returns a store write if the setting changed.
    pub(crate) fn change(
        &mut self,
        chat: &str,
        bookmark: Option<&Element>,
    ) -> Option<AccountRecordWrite> {
        let setting = bookmark.and_then(ChatPushSetting::of);
        let before = match setting {
            Some(setting) => self.0.insert(chat.into(), setting),
            None => self.0.remove(chat),
        };
        let name = chat.to_owned();
        (before != setting).then(|| match setting {
            None => AccountRecordWrite::Remove { kind: KIND, name },
            Some(setting) => AccountRecordWrite::Put {
                kind: KIND,
                name,
                value: setting.to_record(),
                terms: Vec::new(),
            },
        })
    }

    /// Removes all notification settings, and returns the store write that deletes their records.
    pub(crate) fn clear(&mut self) -> AccountRecordWrite {
        self.0.clear();
        AccountRecordWrite::Clear { kind: KIND }
    }

    pub(crate) fn or_none(self) -> Option<Self> {
        (!self.0.is_empty()).then_some(self)
    }
}

/// Whether the chat's setting allows a push notification for this message.
pub(crate) fn allows_push(message: &Stanza, account: AccountView<'_>) -> bool {
    let settings = account.feature_state.get::<ChatPushSettings>();
    let chat = message.from.as_ref().map(Jid::bare_str);
    let setting = settings
        .zip(chat)
        .and_then(|(ChatPushSettings(all), chat)| all.get(chat));
    match setting {
        None => true,
        Some(ChatPushSetting::Never) => false,
        Some(ChatPushSetting::OnMention) => mentions(&mucsub::content(message), account),
    }
}

/// Whether a message may mention the user. An encrypted message is assumed to, because the server
/// cannot read it. A XEP-0452 mention notification from a room also counts.
fn mentions(message: &Stanza, account: AccountView<'_>) -> bool {
    let Some(room) = &message.from else {
        return false;
    };
    let nickname = account.sessions.nickname_in(room);
    let is_user = |jid: Jid| {
        let is_occupant = jid.bare_str() == room.bare_str() && jid.resource() == nickname;
        jid.bare_str() == account.jid.as_str() || (jid.is_full() && is_occupant)
    };
    let names_user = |it: &Element| match (it.name(), it.namespace()) {
        ("reference", REFERENCE) => it
            .attribute("uri")
            .and_then(Jid::from_uri)
            .is_some_and(is_user),
        ("body", ns::CLIENT) => nickname.is_some_and(|nickname| has_word(&it.text(), nickname)),
        ("mentions", MENTIONS) => true,
        _ => false,
    };
    let children = message.children().unwrap_or_default();
    MessageContentKind::of(message.names()) == MessageContentKind::Encrypted
        || children.iter().any(names_user)
}

/// Whether `word` occurs in `text` outside of a longer word, whatever its case.
fn has_word(text: &str, word: &str) -> bool {
    let (text, word) = (text.to_lowercase(), word.to_lowercase());
    let is_letter = |c: Option<char>| c.is_some_and(char::is_alphanumeric);
    text.match_indices(&word).any(|(at, _)| {
        let (before, rest) = text.split_at(at);
        let (_, after) = rest.split_at(word.len());
        !is_letter(before.chars().next_back()) && !is_letter(after.chars().next())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setting(notify: &str) -> Option<ChatPushSetting> {
        let xml = format!(
            "<conference xmlns='urn:xmpp:bookmarks:1'><extensions><notify xmlns='urn:xmpp:notification-settings:1'>{notify}</notify></extensions></conference>"
        );
        ChatPushSetting::of(&Element::parse_str(&xml).unwrap())
    }

    #[test]
    fn the_version_0_namespace_is_accepted() {
        let xml = "<conference xmlns='urn:xmpp:bookmarks:1'><extensions><notify xmlns='urn:xmpp:notification-settings:0'>\
            <never/><always client-type='desktop'/></notify></extensions></conference>";
        assert_eq!(
            ChatPushSetting::of(&Element::parse_str(xml).unwrap()),
            Some(ChatPushSetting::Never)
        );
    }

    #[test]
    fn the_most_specific_setting_for_a_phone_applies_s4() {
        let rows = [
            ("<never/>", Some(ChatPushSetting::Never)),
            ("<always/>", None),
            (
                "<never identity-category='client' identity-type='pc'/><always/>",
                None,
            ),
            (
                "<on-mention identity-category='client' identity-type='phone'/><never identity-category='client'/><always/>",
                Some(ChatPushSetting::OnMention),
            ),
        ];
        for (notify, expected) in rows {
            assert_eq!(setting(notify), expected, "{notify}");
        }
    }
}
