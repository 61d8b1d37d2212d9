//! A room as a pure state machine: each stanza yields a [`RoomInputOutcome`] with writes and effects.
//!
//! Each concern has its own file:
//!
//! * `access`: the rule for who may do what, which all others ask;
//! * `screening`, `guest_limit`: the defences against spam;
//! * `join`, `nickname`, `leaving`: occupancy; `presence`: its broadcasts;
//! * `message`, `subject`, `private_message`, `history`, `keeping`, `corrections`: messages; `posting`: those of the administration API;
//! * `mentions`: notifications for absent members;
//! * `followers`: MUC/Sub subscribers, and phones that are away;
//! * `invitation`, `voice`, `registration`: users' requests to a room and its moderators;
//! * `roles`, `lists`, `configuration`: actions of moderators, admins and owners;
//! * `commands`: ad-hoc commands, for `hats` and for the `erasure` of a user's messages;
//! * `disco`, `iq`, `vcard`, `moderation`: other IQs.

mod access;
mod affiliation_notices;
#[cfg(test)]
mod client_tests;
#[cfg(test)]
mod command_tests;
mod commands;
mod configuration;
mod corrections;
#[cfg(test)]
mod disclosure_tests;
mod disco;
pub(crate) mod erasure;
pub(crate) mod followers;
mod guest_limit;
mod hats;
mod history;
mod import;
mod invitation;
mod iq;
mod join;
mod keeping;
mod leaving;
mod lists;
mod mentions;
mod message;
mod moderation;
mod nickname;
mod occupants;
mod overload;
mod posting;
mod presence;
mod private_message;
pub(crate) mod record;
mod registration;
mod removal;
mod reported;
mod roles;
mod screening;
#[cfg(test)]
mod screening_tests;
mod sessions;
mod settings;
mod step;
mod subject;
#[cfg(test)]
mod tests;
mod vcard;
mod voice;

use std::collections::BTreeMap;
use std::sync::Arc;

use hmac::{Hmac, KeyInit, Mac};
use rookery_lifecycle::DomainSet;
use rookery_stanza::{
    BareJid, Condition, Jid, PresenceType, Stanza, StanzaDedupId, StanzaError, StanzaType,
};
use rookery_xml::Element;
use sha2::Sha256;

use crate::affiliation::{Affiliation, Role};
use crate::config::MucConfig;
use crate::ns;
pub(crate) use access::Origin;
use access::{Access, AffiliationEntry, Requester};
pub(crate) use corrections::MessageVersions;
pub use followers::{RoomFollower, SubscriberEvent};
pub(crate) use history::HistoryMessage;
use history::{DiscussionHistory, HistoryLimits};
pub use import::RoomImport;
pub(crate) use keeping::Keeping;
pub(crate) use mentions::{CopyHolders, copied_message, is_mention_notification};
pub(crate) use moderation::{is_sent_by, tombstone};
use occupants::{Occupant, Occupants};
pub use removal::DeletedAuthor;
pub use screening::RoomDefences;
pub use settings::RoomSettings;
pub use step::{
    ErasedMessages, MessageErasureRequest, MessageRetraction, ModerationRequest, RoomArchiveEntry,
    RoomEffect, RoomInputOutcome,
};
use subject::RoomSubject;

/// The configuration that all rooms of a service share.
#[derive(Clone, Debug)]
pub struct SharedRoomConfig {
    /// The reloadable `[muc]` settings.
    pub config: rookery_lifecycle::ReloadableSettings<MucConfig>,
    /// The secret, stable key from which occupant ids are derived (XEP-0421).
    pub secret: Vec<u8>,
    /// The domains whose rooms' archives can be searched (XEP-0431).
    pub searchable: DomainSet,
    /// The accounts in `admin.accounts`, which may write to every room of their hosts.
    pub administrators: rookery_lifecycle::ReloadableSettings<Vec<BareJid>>,
    /// The inputs of the defences against spam.
    pub defences: RoomDefences,
    /// Knows the namespaces that the provider's backend answers for rooms.
    pub hooks: rookery_delivery::Hooks,
}

/// A multi-user chat room, as a state machine without I/O.
#[derive(Debug)]
pub struct Room {
    jid: BareJid,
    shared_config: Arc<SharedRoomConfig>,
    pub(crate) access: Access,
    subject: Option<RoomSubject>,
    occupants: Occupants,
    /// Whether the followers may still lack a message, so that the room needs its progress record.
    pub(crate) is_publishing: bool,
    /// The time of the current stanza or event, in unix milliseconds.
    pub(crate) time: u64,
    history: DiscussionHistory,
    /// The clients that joined just before the room's previous node crashed. Their join presence
    /// may be resent, and must then be recognised as a duplicate.
    replayed_joins: Vec<occupants::OccupantClient>,
    replaced_sessions: Vec<sessions::ReplacedSession>,
    /// Whether an occupant's session may be saved on a node that has stopped. The next home must resend what it misses.
    pub(crate) has_saved_occupant: bool,
    /// Whether a message was ever appended to the room's log.
    pub(crate) has_log: bool,
    /// Whether the stored configuration has [`record::RoomConfigRecord::archive_off_since`].
    has_scheduled_erasure: bool,
    /// The local accounts that were sent a mention notification.
    notified: BTreeMap<BareJid, record::NotifiedRecord>,
    /// The vCard and the hash of its avatar (XEP-0486).
    vcard: Option<vcard::RoomVCard>,
    hats: hats::RoomHats,
    /// The time at which the room was created, in unix milliseconds; 0 if unknown.
    /// Distinguishes the room from an earlier one of the same name.
    pub(crate) created: u64,
    /// Set for a room that came from Prosody, so that its occupant ids stay the same.
    occupant_id_salt: Option<String>,
    /// The stored removal records that are still to be applied.
    removal_records: Vec<rookery_storage::AccountRecord>,
    limits: screening::RateLimits,
    /// The room's delivery progress record: up to when its stanzas were delivered, and which node
    /// hosts the room. It may not have been written to the store yet.
    pub(crate) checkpoint: record::RoomDeliveryProgressRecord,
}

/// A stanza that a room is handling, with its addresses, the sender's session id and the current
/// time.
#[derive(Clone, Copy)]
struct IncomingRoomStanza<'a> {
    stanza: &'a Stanza,
    from: &'a Jid,
    to: &'a Jid,
    /// The sender's session id.
    session: u64,
    /// Identifies a presence from a local session, so that a resent copy can be recognised; 0 if unknown.
    presence_number: u64,
    /// The current time, in unix milliseconds.
    now: u64,
}

// === impl Room ===

impl Room {
    /// Creates a locked room, whose first occupant becomes its owner.
    pub fn new(jid: BareJid, rules: Arc<SharedRoomConfig>) -> Self {
        Self {
            access: Access::new(&jid, Arc::clone(&rules)),
            jid,
            shared_config: rules,
            subject: None,
            occupants: Occupants::default(),
            is_publishing: false,
            time: 0,
            history: DiscussionHistory::default(),
            replayed_joins: Vec::new(),
            replaced_sessions: Vec::new(),
            has_saved_occupant: false,
            has_log: false,
            has_scheduled_erasure: false,
            notified: BTreeMap::new(),
            vcard: None,
            hats: hats::RoomHats::default(),
            created: 0,
            occupant_id_salt: None,
            removal_records: Vec::new(),
            limits: screening::RateLimits::default(),
            checkpoint: record::RoomDeliveryProgressRecord::default(),
        }
    }

    /// Creates a room as [`new`](Self::new) does, with the options of `muc.default_options`.
    pub(crate) fn with_default_options(jid: BareJid, rules: Arc<SharedRoomConfig>) -> Self {
        let (config, mut settings) = (rules.config.snapshot(), RoomSettings::default());
        let mut room = Self::new(jid, rules);
        settings.access.allows_registration = room.access.limits().self_registration;
        // The options were validated with the configuration.
        room.access.settings = settings
            .with_options(&config.default_options)
            .unwrap_or_default();
        room
    }

    /// Lists a new room in service discovery, unless `muc.default_options` hides it.
    pub(crate) fn list_by_default(&mut self) {
        let mut listed = self.access.settings.clone();
        listed.access.is_public = true;
        if let Ok(it) = listed.with_options(&self.shared_config.config.get().default_options) {
            self.access.settings = it;
        }
    }

    /// The room's JID.
    pub fn jid(&self) -> &BareJid {
        &self.jid
    }

    /// The number of occupants.
    pub fn occupants(&self) -> usize {
        self.occupants.len()
    }

    /// The full JIDs of all clients in the room.
    pub fn clients(&self) -> Vec<Jid> {
        self.occupants.client_jids()
    }

    /// Whether this client is in the room.
    pub(crate) fn has_client(&self, client: &Jid) -> bool {
        self.occupants.of(client).is_some()
    }

    /// Whether the room is destroyed when its last occupant leaves.
    pub fn is_temporary(&self) -> bool {
        !self.access.settings.access.is_persistent
    }

    /// Sets up a persistent, unlocked room on behalf of an operator.
    pub fn create_persistent(
        &mut self,
        owner: Option<&BareJid>,
        name: Option<String>,
        step: &mut RoomInputOutcome,
    ) {
        self.access.settings.access.is_persistent = true;
        self.access.settings.about.name = name.unwrap_or_default();
        self.access.is_locked = false;
        if let Some(owner) = owner {
            let owned = AffiliationEntry::default().with(Affiliation::Owner, Origin::Grant);
            self.access.write_affiliation(owner, owned, step);
        }
        self.store_new(None, step);
    }

    /// Writes the first records of a new room. The user who creates it becomes its owner.
    fn store_new(&mut self, creator: Option<&BareJid>, step: &mut RoomInputOutcome) {
        self.access.is_new = false;
        if let Some(creator) = creator {
            let owned = AffiliationEntry {
                affiliation: Affiliation::Owner,
                is_creator: self.access.room_limit(creator).is_some(),
                ..AffiliationEntry::default()
            };
            self.access.write_affiliation(creator, owned, step);
        }
        self.write_settings(step);
    }

    /// Whether the room stores how far its deliveries have progressed.
    pub(crate) fn tracks_progress(&self) -> bool {
        !self.occupants.is_empty() || self.is_publishing
    }

    /// The affiliation of an account.
    pub fn affiliation_of(&self, account: &BareJid) -> Affiliation {
        self.access.affiliations.of(account)
    }

    /// A summary of the room for operators.
    pub fn overview(&self) -> RoomOverview {
        let access = &self.access.settings.access;
        let settings = [
            (access.is_public, "public"),
            (access.is_persistent, "persistent"),
            (access.is_members_only, "members_only"),
            (self.access.settings.messaging.is_moderated, "moderated"),
            (access.password.is_some(), "password"),
            (self.access.settings.visibility.shows_jids, "non_anonymous"),
            (!self.access.has_archive(), "unarchived"),
        ];
        let is = settings
            .into_iter()
            .filter_map(|(is, name)| is.then_some(name));
        let (clients, followers) = (self.occupants.clients(), self.access.followers.iter());
        let affiliations = self.access.affiliations.all();
        RoomOverview {
            name: self.access.settings.about.name.clone(),
            description: self.access.settings.about.description.clone(),
            subject: self.subject_text(),
            settings: is.collect(),
            occupants: clients
                .map(|(it, client)| (it.nick().to_owned(), client.jid.clone(), it.role))
                .collect(),
            affiliations: affiliations
                .filter(|(it, _)| !self.access.has_lapsed(it))
                .collect(),
            followers: followers
                .map(|(account, it)| RoomFollower::of(account, it))
                .collect(),
        }
    }

    /// Adds a message to the discussion history.
    pub(crate) fn add_to_history(&mut self, message: Stanza, received: u64) {
        let most = self.access.settings.messaging.history;
        self.history.push(message, received, most);
    }

    /// The configured length of the history.
    pub(crate) fn history_length(&self) -> usize {
        self.access.settings.messaging.history
    }

    /// The discussion history to send to a joining user, within the requested limits.
    pub(crate) fn history_for_join(&self, mut wanted: HistoryLimits) -> Vec<Stanza> {
        if !self.access.has_archive() {
            let age = self.shared_config.config.get().unarchived_ms();
            wanted.since = wanted.since.max(Some(self.time.saturating_sub(age)));
        }
        let most = self.access.settings.messaging.history;
        self.history.select(&self.jid, wanted, most)
    }

    /// Handles a stanza addressed to the room or to an occupant. For a presence from a local session, `ingress` names
    /// that session. `now` is in unix milliseconds.
    pub fn handle(
        &mut self,
        stanza: Stanza,
        ingress: Option<StanzaDedupId>,
        now: u64,
    ) -> RoomInputOutcome {
        let mut step = RoomInputOutcome::default();
        let (Some(from), Some(to)) = (stanza.from.clone(), stanza.to.clone()) else {
            return step;
        };
        self.time = now;
        let incoming = IncomingRoomStanza {
            stanza: &stanza,
            from: &from,
            to: &to,
            session: ingress.map_or(0, |it| it.session),
            presence_number: ingress
                .and_then(StanzaDedupId::presence_number)
                .unwrap_or(0),
            now,
        };
        let has_removed = !self.access.has_current_rules() && self.reload_rules(&mut step);
        let refused = self.check_not_listed(&stanza, &from, &mut step);
        let refused = refused.and_then(|()| match stanza.kind {
            StanzaType::Presence(kind) => self.handle_presence(kind, incoming, &mut step),
            StanzaType::Message(_) => self.handle_message(incoming, &mut step),
            StanzaType::Iq(_) => self.handle_iq(incoming, &mut step),
        });
        if let Err(error) = refused {
            self.refuse(&stanza, *error, &mut step);
        }
        self.end_lapsed_memberships(&mut step);
        if has_removed {
            self.destroy_if_empty(&self.jid.to_jid(), &mut step);
        }
        step
    }

    fn handle_presence(
        &mut self,
        kind: PresenceType,
        incoming: IncomingRoomStanza<'_>,
        step: &mut RoomInputOutcome,
    ) -> StanzaHandlingResult {
        let IncomingRoomStanza { stanza, from, .. } = incoming;
        match kind {
            PresenceType::Available if incoming.to.is_bare() => refuse(Condition::JidMalformed), // §7.2.1
            PresenceType::Available => {
                self.remember_replaced_session(incoming);
                self.handle_available_presence(incoming, step)
            }
            PresenceType::Unavailable => {
                if !self.remove_session(incoming, step) {
                    self.handle_leave(from, stanza.clone(), step);
                }
                Ok(())
            }
            PresenceType::Error => {
                self.handle_client_error(incoming, step);
                Ok(())
            }
            PresenceType::Unsubscribed => {
                self.account_removed(incoming, step);
                Ok(())
            }
            PresenceType::Probe => {
                self.handle_follow_request(incoming, step);
                Ok(())
            }
            // XEP-0045 §17.2: a room ignores other presence types.
            _ => Ok(()),
        }
    }

    /// Answers a stanza with an error.
    fn refuse(&self, stanza: &Stanza, error: StanzaError, step: &mut RoomInputOutcome) {
        let error = match stanza.kind {
            StanzaType::Iq(_) => error,
            _ => error.with_by(self.jid.to_jid()),
        };
        let Some(mut reply) = stanza.error_reply(&error) else {
            return;
        };
        reply.retain(|child| child.namespace() != ns::POST);
        if let StanzaType::Presence(_) = stanza.kind {
            reply.append(Element::new("x", ns::MUC));
        }
        step.send(reply);
    }

    fn requester(&self, jid: &Jid) -> Requester {
        self.access.requester(jid, &self.occupants)
    }

    /// The occupant to which a client belongs.
    ///
    /// # Errors
    /// `not-acceptable` if the client is not in the room (XEP-0045 §7.4, §7.5).
    fn occupant(&self, client: &Jid) -> Result<&Occupant, Box<StanzaError>> {
        let none = || Box::new(Condition::NotAcceptable.into());
        self.occupants.of(client).ok_or_else(none)
    }

    /// The account's occupant id, which is specific to this room (XEP-0421).
    pub(crate) fn occupant_id(&self, account: &BareJid) -> Box<str> {
        match &self.occupant_id_salt {
            Some(salt) => import::prosody_occupant_id(account, salt),
            None => self.pseudonym(account.as_str()),
        }
    }

    /// A keyed hash of an address, specific to this room. It cannot be linked to the address without the secret.
    fn pseudonym(&self, address: &str) -> Box<str> {
        let Ok(mut hash) = Hmac::<Sha256>::new_from_slice(&self.shared_config.secret) else {
            return "".into();
        };
        hash.update(self.jid.as_str().as_bytes());
        hash.update(b"\0");
        hash.update(address.as_bytes());
        let hash = hash.finalize().into_bytes();
        data_encoding::HEXLOWER.encode(&hash).into()
    }
}

/// A summary of a room for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoomOverview {
    /// The room's display name.
    pub name: String,
    /// The room's description.
    pub description: String,
    /// The room's subject.
    pub subject: String,
    /// The names of the enabled settings, such as `public`.
    pub settings: Vec<&'static str>,
    /// The nickname, JID and role of each client in the room.
    pub occupants: Vec<(String, Jid, Role)>,
    /// All affiliations, including bans.
    pub affiliations: Vec<(BareJid, Affiliation)>,
    /// The subscribers, and the users whose phones are woken.
    pub followers: Vec<RoomFollower>,
}

/// Success, or the error with which to answer the stanza.
type StanzaHandlingResult = Result<(), Box<StanzaError>>;

fn refuse<T>(condition: Condition) -> Result<T, Box<StanzaError>> {
    Err(Box::new(condition.into()))
}
