//! The read-only view of an account that is passed to features, and the in-memory state that
//! features keep per account.

use std::any::{Any, TypeId};
use std::fmt;
use std::sync::Arc;

use rookery_stanza::{BareJid, Jid};
use rookery_storage::{AccountAccess, AccountRecord, StoreError, Subscription, WriteFencingToken};

use crate::session_data::{SerializedSessionData, SessionData, SessionDataSerializer};
use crate::sessions::{AccountSessionsView, SessionView};

/// A feature's in-memory state for an account that this node serves. It is loaded with the roster,
/// so access never waits for the store.
///
/// Most accounts have no such state, and then the feature uses no memory for them.
pub trait AccountData: Any + Send + Sync + fmt::Debug + Sized {
    /// The kind of stored records that this state is built from. No two features may use the same kind.
    const KIND: &'static str;

    /// Builds the state from the account's stored records of this kind. Returns `None` if the account needs no state.
    ///
    /// # Errors
    /// A record cannot be read. The account is not served until the record is readable, because otherwise a filter
    /// could let blocked senders through.
    fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError>;
}

/// The in-memory state of all features for one account or session.
#[derive(Clone, Default)]
pub struct FeatureStateMap {
    entries: Vec<FeatureStateEntry>,
}

/// The state of one feature.
#[derive(Clone)]
struct FeatureStateEntry {
    type_id: TypeId,
    /// Serialises per-session state when the account moves to another node. `None` for per-account state, which is
    /// reloaded from the store instead.
    serializer: Option<&'static SessionDataSerializer>,
    data: Arc<dyn Any + Send + Sync>,
}

/// An update of one feature's state for an account or session.
#[derive(Clone)]
pub struct FeatureStateUpdate {
    type_id: TypeId,
    entry: Option<FeatureStateEntry>,
}

/// The roster of an account, as features see it.
pub trait RosterView: Send + Sync + fmt::Debug {
    /// Whether the bare JID of `jid` is a roster item that is visible to clients (RFC 6121 §2).
    fn has_contact(&self, jid: &Jid) -> bool;

    /// The subscription state of the bare address of `jid`; `none` if it is not in the roster.
    fn subscription(&self, jid: &Jid) -> Subscription;

    /// Whether a subscription request of the bare JID of `jid` awaits the user's answer.
    fn has_request_from(&self, _jid: &Jid) -> bool {
        false
    }

    /// Whether the contact `jid` is in this roster group. With `None`, whether the group has any contact.
    fn is_in_group(&self, jid: Option<&Jid>, group: &str) -> bool;

    /// The contacts that receive the account's presence, without the offline members of shared groups.
    fn subscribers(&self) -> Vec<Jid>;

    /// The contacts whose presence the account receives, without the offline members of large shared groups.
    fn subscriptions(&self) -> Vec<Jid>;
}

/// A roster without contacts.
#[derive(Clone, Copy, Debug)]
pub struct EmptyRoster;

/// A read-only view of the account whose stanza is being handled: the recipient's account, or the
/// sender's if the stanza is addressed to a host.
#[derive(Clone, Copy, Debug)]
pub struct AccountView<'a> {
    /// The account's bare JID.
    pub jid: &'a BareJid,
    /// The fencing token of the account's actor. Store writes carry it, so that the store can
    /// reject writes from an earlier actor of the same account.
    pub fence: WriteFencingToken,
    /// The account's credential version and ban.
    pub access: &'a AccountAccess,
    /// The features' state for the account.
    pub feature_state: &'a FeatureStateMap,
    /// The account's roster.
    pub roster: &'a dyn RosterView,
    /// The account's bound sessions.
    pub sessions: &'a dyn AccountSessionsView,
    /// Whether the account has an available resource.
    pub available: bool,
    /// The current time, in unix milliseconds.
    pub now: u64,
}

// === impl EmptyRoster ===

impl RosterView for EmptyRoster {
    fn has_contact(&self, _: &Jid) -> bool {
        false
    }

    fn subscription(&self, _: &Jid) -> Subscription {
        Subscription::None
    }

    fn is_in_group(&self, _: Option<&Jid>, _: &str) -> bool {
        false
    }

    fn subscribers(&self) -> Vec<Jid> {
        Vec::new()
    }

    fn subscriptions(&self) -> Vec<Jid> {
        Vec::new()
    }
}

// === impl AccountView ===

impl<'a> AccountView<'a> {
    /// The session that has this full JID.
    pub fn session(&self, jid: &Jid) -> Option<SessionView<'a>> {
        let mut found = None;
        self.sessions.each(&mut |session| {
            if session.jid == jid {
                found = Some(session);
            }
        });
        found
    }
}

// === impl FeatureStateMap ===

impl FeatureStateMap {
    /// The empty state.
    pub const EMPTY: &'static Self = &Self {
        entries: Vec::new(),
    };

    /// The state of type `T`, if there is any.
    pub fn get<T: Any + Send + Sync>(&self) -> Option<&T> {
        let of = TypeId::of::<T>();
        let item = self.entries.iter().find(|item| item.type_id == of)?;
        item.data.downcast_ref()
    }

    /// Replaces or removes the state of the one feature that the update is for.
    pub fn apply(
        &mut self,
        FeatureStateUpdate {
            type_id: of,
            entry: item,
        }: FeatureStateUpdate,
    ) {
        self.entries.retain(|kept| kept.type_id != of);
        self.entries.extend(item);
        self.entries.shrink_to_fit();
    }

    /// Replaces the features' per-account state with `recorded`, which was just loaded from the
    /// store. Keeps their per-session state, because the store does not have it.
    pub fn replace_account_data(&mut self, recorded: Self) {
        self.entries.retain(|item| item.serializer.is_some());
        self.entries.extend(recorded.entries);
        self.entries.shrink_to_fit();
    }

    /// Whether no feature has state.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Merges `other` into this map. Where both have state for a feature, this map's state wins.
    pub fn add_missing(&mut self, other: Self) {
        let is_here =
            |item: &FeatureStateEntry| self.entries.iter().any(|here| here.type_id == item.type_id);
        let missing: Vec<FeatureStateEntry> = (other.entries.into_iter())
            .filter(|item| !is_here(item))
            .collect();
        self.entries.extend(missing);
        self.entries.shrink_to_fit();
    }

    /// Serialises the per-session state, for moving the account to another node. Per-account state
    /// is left out, because it is already in the store.
    pub fn serialize_session_data(&self) -> Vec<SerializedSessionData> {
        let written = |item: &FeatureStateEntry| Some(item.serializer?.serialize(&*item.data));
        self.entries.iter().filter_map(written).collect()
    }
}

// === impl FeatureStateUpdate ===

impl FeatureStateUpdate {
    /// Sets or clears a feature's account data.
    pub fn new<T: AccountData>(data: Option<T>) -> Self {
        Self::with_serializer(data, None)
    }

    /// Sets or clears a feature's session data.
    pub fn for_session_data<T: SessionData>(data: Option<T>) -> Self {
        Self::with_serializer(data, Some(SessionDataSerializer::of::<T>()))
    }

    fn with_serializer<T: Any + Send + Sync>(
        data: Option<T>,
        writing: Option<&'static SessionDataSerializer>,
    ) -> Self {
        let of = TypeId::of::<T>();
        let item = data.map(|data| FeatureStateEntry {
            type_id: of,
            serializer: writing,
            data: Arc::new(data),
        });
        Self {
            type_id: of,
            entry: item,
        }
    }
}

impl fmt::Debug for FeatureStateMap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FeatureStateMap")
            .field("features", &self.entries.len())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for FeatureStateUpdate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FeatureStateUpdate")
            .field("anything", &self.entry.is_some())
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use rookery_storage::record::{RecordDecodeError, VersionedRecord};

    use super::*;
    use crate::{Feature, FeatureRegistry, FeatureSpec};

    #[derive(Debug, PartialEq)]
    struct TestStoredLength(usize);

    impl AccountData for TestStoredLength {
        const KIND: &'static str = "noted";

        fn read(records: &[AccountRecord]) -> Result<Option<Self>, StoreError> {
            Ok(records.first().map(|datum| Self(datum.value.len())))
        }
    }

    #[test]
    fn feature_state_is_looked_up_by_type_and_can_be_removed() {
        let mut kept = FeatureStateMap::default();
        assert_eq!(kept.get::<TestStoredLength>(), None);
        kept.apply(FeatureStateUpdate::new(Some(TestStoredLength(1))));
        kept.apply(FeatureStateUpdate::new(Some(TestStoredLength(2))));
        assert_eq!(kept.get::<TestStoredLength>(), Some(&TestStoredLength(2)));
        kept.apply(FeatureStateUpdate::new(None::<TestStoredLength>));
        assert_eq!(kept.get::<TestStoredLength>(), None);
    }

    #[derive(Debug, PartialEq)]
    struct TestLocationState(&'static str);

    impl VersionedRecord for TestLocationState {
        const NAME: &'static str = "seen";
        const VERSION: u32 = 1;

        fn encode_body(&self) -> Vec<u8> {
            self.0.into()
        }

        fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
            match body {
                b"balcony" => Ok(Self("balcony")),
                _ => Err(RecordDecodeError::Field("no such place")),
            }
        }
    }

    impl SessionData for TestLocationState {
        const REQUIRED: bool = true;
    }

    #[test]
    fn session_data_survives_a_reload_of_the_records() {
        let mut kept = FeatureStateMap::default();
        kept.apply(FeatureStateUpdate::for_session_data(Some(
            TestLocationState("balcony"),
        )));
        kept.apply(FeatureStateUpdate::new(Some(TestStoredLength(1))));
        kept.replace_account_data(FeatureStateMap::default());
        assert_eq!(kept.get::<TestStoredLength>(), None);
        assert_eq!(
            kept.get::<TestLocationState>(),
            Some(&TestLocationState("balcony"))
        );
        let mut recorded = FeatureStateMap::default();
        recorded.apply(FeatureStateUpdate::new(Some(TestStoredLength(2))));
        kept.replace_account_data(recorded);
        assert_eq!(kept.get::<TestStoredLength>(), Some(&TestStoredLength(2)));
        assert_eq!(
            kept.get::<TestLocationState>(),
            Some(&TestLocationState("balcony"))
        );
        kept.apply(FeatureStateUpdate::for_session_data(
            None::<TestLocationState>,
        ));
        assert_eq!(kept.get::<TestLocationState>(), None);
    }

    /// A test feature that registers `TestLocationState` as its session data.
    struct TestLocationFeature;

    impl Feature for TestLocationFeature {
        fn spec(&self) -> FeatureSpec {
            FeatureSpec::EMPTY
        }

        fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
            registry.session_data(TestLocationState::from_record);
        }
    }

    #[test]
    fn session_data_round_trips_and_undecodable_required_data_is_an_error() {
        let mut registry = FeatureRegistry::new();
        registry.install(Box::new(TestLocationFeature));
        let (features, none) = (
            registry.freeze().unwrap(),
            crate::InstalledFeatures::default(),
        );
        let mut kept = FeatureStateMap::default();
        kept.apply(FeatureStateUpdate::new(Some(TestStoredLength(1))));
        kept.apply(FeatureStateUpdate::for_session_data(Some(
            TestLocationState("balcony"),
        )));
        let mut written = kept.serialize_session_data();
        assert_eq!(written.len(), 1, "the store has the rest");
        let again = features.restore_session_data(&written).unwrap();
        assert_eq!(
            again.get::<TestLocationState>(),
            Some(&TestLocationState("balcony"))
        );
        assert!(none.restore_session_data(&written).is_err());
        written[0].record.push(0);
        assert!(features.restore_session_data(&written).is_err());
        written[0].required = false;
        assert_eq!(
            features
                .restore_session_data(&written)
                .unwrap()
                .get::<TestLocationState>(),
            None
        );
        assert_eq!(
            none.restore_session_data(&written)
                .unwrap()
                .get::<TestLocationState>(),
            None
        );
    }
}
