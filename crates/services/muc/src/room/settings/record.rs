//! The configuration of a room as it is stored.

use prost::Message;

use super::super::record::record;
use super::{
    PrivateMessagePolicy, RoomAccessSettings, RoomDescription, RoomMessagingSettings,
    RoomPrivacySettings, RoomSettings, VisitorRecipients, VisitorSettings,
};
use crate::affiliation::Role;

/// The stored configuration of a room.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RoomConfigRecord {
    #[prost(bool, tag = "1")]
    pub(crate) is_locked: bool,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    #[prost(string, tag = "3")]
    description: String,
    #[prost(string, tag = "4")]
    language: String,
    #[prost(string, tag = "5")]
    pubsub: String,
    #[prost(bool, tag = "6")]
    is_members_only: bool,
    #[prost(string, optional, tag = "7")]
    password: Option<String>,
    #[prost(uint64, optional, tag = "8")]
    most_occupants: Option<u64>,
    #[prost(bool, tag = "9")]
    members_invite: bool,
    #[prost(bool, tag = "10")]
    is_public: bool,
    #[prost(bool, tag = "11")]
    is_persistent: bool,
    #[prost(bool, tag = "12")]
    is_moderated: bool,
    #[prost(bool, tag = "13")]
    anybody_changes_subject: bool,
    #[prost(string, tag = "14")]
    private_messages: String,
    #[prost(uint64, tag = "15")]
    history: u64,
    #[prost(bool, tag = "16")]
    shows_jids: bool,
    #[prost(string, repeated, tag = "17")]
    announced: Vec<String>,
    #[prost(string, repeated, tag = "18")]
    see_members: Vec<String>,
    #[prost(bool, tag = "19")]
    is_logged: bool,
    #[prost(bool, tag = "20")]
    forwards_mentions: bool,
    #[prost(bool, tag = "21")]
    refuses_registration: bool,
    /// Time at which the room was created by a join, in unix milliseconds; 0 if unknown.
    #[prost(uint64, tag = "22")]
    pub(crate) created: u64,
    #[prost(bool, tag = "23")]
    allows_subscription: bool,
    #[prost(bool, tag = "24")]
    guests_have_voice: bool,
    #[prost(string, optional, tag = "25")]
    pub(crate) occupant_id_salt: Option<String>,
    #[prost(bool, tag = "26")]
    pub(crate) lacks_archive: bool,
    /// Above 0 if release 0.3.0 has scheduled the erasure of the archive.
    #[prost(uint64, tag = "27")]
    pub(crate) archive_off_since: u64,
    #[prost(bool, tag = "28")]
    hides_occupants: bool,
    #[prost(bool, tag = "29")]
    refuses_queries: bool,
    #[prost(string, tag = "30")]
    visitor_recipients: String,
    #[prost(bool, tag = "31")]
    hides_visitor_status: bool,
    #[prost(bool, tag = "32")]
    refuses_visitor_nicks: bool,
    #[prost(bool, tag = "33")]
    refuses_voice_requests: bool,
}

record!(RoomConfigRecord, "room");

// === impl RoomConfigRecord ===

impl RoomConfigRecord {
    pub(crate) const KIND: &'static str = "muc.room";
    /// The name of the search index field under which public rooms are listed.
    pub(crate) const PUBLIC: &'static str = "public";

    pub(crate) fn of(settings: &RoomSettings, is_locked: bool) -> Self {
        let RoomSettings {
            about,
            access,
            messaging: talk,
            visibility,
            visitors,
        } = settings.clone();
        let names = |roles: Vec<Role>| roles.into_iter().map(|it| it.as_str().to_owned()).collect();
        Self {
            is_locked,
            created: 0,
            occupant_id_salt: None,
            name: about.name,
            description: about.description,
            language: about.language,
            pubsub: about.pubsub,
            is_members_only: access.is_members_only,
            password: access.password,
            most_occupants: access.max_occupants.map(|it| it as u64),
            members_invite: access.members_invite,
            is_public: access.is_public,
            is_persistent: access.is_persistent,
            is_moderated: talk.is_moderated,
            anybody_changes_subject: talk.anybody_changes_subject,
            private_messages: talk.private_messages.as_str().to_owned(),
            history: talk.history as u64,
            shows_jids: visibility.shows_jids,
            announced: names(visibility.broadcast_roles),
            see_members: names(visibility.member_list_roles),
            is_logged: visibility.is_logged,
            forwards_mentions: talk.forwards_mentions,
            refuses_registration: !access.allows_registration,
            allows_subscription: access.allows_subscription,
            guests_have_voice: talk.guests_have_voice,
            lacks_archive: !visibility.has_archive,
            archive_off_since: 0,
            hides_occupants: !visibility.lists_occupants,
            refuses_queries: !talk.allows_queries,
            visitor_recipients: visitors.recipients.as_str().to_owned(),
            hides_visitor_status: !visitors.show_status,
            refuses_visitor_nicks: !visitors.change_nick,
            refuses_voice_requests: !visitors.request_voice,
        }
    }

    pub(crate) fn into_settings(self) -> RoomSettings {
        let number = |it| usize::try_from(it).unwrap_or(usize::MAX);
        let roles = |names: Vec<String>| {
            let roles = names.iter().filter_map(|it| Role::from_name(it));
            roles.collect()
        };
        let access = RoomAccessSettings {
            is_members_only: self.is_members_only,
            password: self.password,
            allows_registration: !self.refuses_registration,
            allows_subscription: self.allows_subscription,
            max_occupants: self.most_occupants.map(number),
            members_invite: self.members_invite,
            is_public: self.is_public,
            is_persistent: self.is_persistent,
        };
        RoomSettings {
            about: RoomDescription {
                name: self.name,
                description: self.description,
                language: self.language,
                pubsub: self.pubsub,
            },
            access,
            messaging: RoomMessagingSettings {
                is_moderated: self.is_moderated,
                guests_have_voice: self.guests_have_voice,
                anybody_changes_subject: self.anybody_changes_subject,
                private_messages: PrivateMessagePolicy::from_name(&self.private_messages)
                    .unwrap_or_default(),
                allows_queries: !self.refuses_queries,
                forwards_mentions: self.forwards_mentions,
                history: number(self.history),
            },
            visibility: RoomPrivacySettings {
                shows_jids: self.shows_jids,
                broadcast_roles: roles(self.announced),
                member_list_roles: roles(self.see_members),
                is_logged: self.is_logged,
                has_archive: !self.lacks_archive,
                lists_occupants: !self.hides_occupants,
            },
            visitors: VisitorSettings {
                recipients: VisitorRecipients::from_name(&self.visitor_recipients)
                    .unwrap_or_default(),
                show_status: !self.hides_visitor_status,
                change_nick: !self.refuses_visitor_nicks,
                request_voice: !self.refuses_voice_requests,
            },
        }
    }
}
