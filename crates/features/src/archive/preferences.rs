//! XEP-0441: per-account preferences for which conversations are archived.

use futures_util::FutureExt;
use prost::Message;
use rookery_archive::preferences::archives;
use rookery_extension::{
    AccountData, AccountView, Answer, Archiving, Host, IqContext, IqHandler, IqMethod, IqRequest,
    Order, Outcome, Scope, StateUpdate,
};
use rookery_lifecycle::Settings;
use rookery_stanza::payload::archive::{Policy, Preferences};
use rookery_stanza::{Condition, Jid, StanzaError, ns};
use rookery_storage::record::{Record, RecordError};
use rookery_storage::{DataWrite, Datum, StoreError};
use rookery_xml::Element;

use super::{Config, ERROR_FOR_OTHERS, SCOPE, admit};
use rookery_storage::records::AccountRecords;

/// The store's record kind for archiving preferences. An account has at most one such record.
const KIND: &str = "archive";

/// Gets and sets an account's archiving preferences (§2.1).
#[derive(Debug)]
pub(super) struct PreferencesHandler {
    settings: Settings<Config>,
    records: AccountRecords,
}

/// A `<prefs/>` request, which gets or sets the archiving preferences.
pub(super) enum PreferencesRequest {
    Get,
    Set(Preferences),
}

/// Excludes messages from the archive according to the account's preferences, and on hosts without an archive.
pub(super) struct PreferencesFilter;

/// The preferences of an account that does not use the default of archiving everything.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ArchivePreferences(Preferences);

#[derive(Clone, PartialEq, Message)]
struct PreferencesMessage {
    #[prost(enumeration = "PolicyMessage", tag = "1")]
    default: i32,
    #[prost(string, repeated, tag = "2")]
    always: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    never: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
enum PolicyMessage {
    Always = 0,
    Never = 1,
    Roster = 2,
}

/// The default preferences: archive everything.
fn everything() -> Preferences {
    Preferences::new(Policy::Always)
}

// === impl PreferencesHandler ===

impl PreferencesHandler {
    pub(super) fn new(settings: &Settings<Config>, records: &AccountRecords) -> Self {
        Self {
            settings: settings.clone(),
            records: records.clone(),
        }
    }

    fn set(&self, wanted: Preferences, context: &IqContext<'_>) -> Answer {
        if wanted.always.len() + wanted.never.len() > self.settings.get().max_preferences {
            let error = StanzaError::new(Condition::ResourceConstraint);
            let text = "too many addresses in the archiving preferences";
            return Answer::Now(Err(error.with_text(text)));
        }
        let (records, account) = (self.records.clone(), context.account.jid.clone());
        let fence = context.account.fence;
        let change = async move {
            let answer = wanted.to_element();
            let kept = (wanted != everything()).then_some(ArchivePreferences(wanted));
            records
                .write(account, fence, vec![write(kept.as_ref())])
                .await?;
            // Update the state before replying, so that the new preferences apply to the next stanza.
            Ok(Outcome {
                answer: Ok(Some(answer)),
                before: vec![Order::Keep(StateUpdate::new(kept))],
                after: Vec::new(),
            })
        };
        let outcome = change.map(|done| done.unwrap_or_else(|error| Outcome::from(Err(error))));
        Answer::Ordered(outcome.boxed())
    }
}

/// Builds the write that stores the preferences, or removes them for `None`.
fn write(kept: Option<&ArchivePreferences>) -> DataWrite {
    let name = String::new();
    match kept {
        Some(kept) => DataWrite::Put {
            kind: KIND,
            name,
            value: kept.to_record(),
            terms: Vec::new(),
        },
        None => DataWrite::Remove { kind: KIND, name },
    }
}

// === impl PreferencesHandler ===

impl IqHandler for PreferencesHandler {
    type Request = PreferencesRequest;
    const SCOPE: Scope = SCOPE;
    const OTHERS: Option<Condition> = ERROR_FOR_OTHERS;

    fn handle(&self, request: PreferencesRequest, context: IqContext<'_>) -> Answer {
        if let Err(error) = admit(&context) {
            return Answer::Now(Err(error));
        }
        match request {
            PreferencesRequest::Get => {
                let kept = context.account.kept.get::<ArchivePreferences>();
                let now = kept.map_or_else(everything, |kept| kept.0.clone());
                Answer::Now(Ok(Some(now.to_element())))
            }
            PreferencesRequest::Set(wanted) => self.set(wanted, &context),
        }
    }
}

impl IqRequest for PreferencesRequest {
    const NAME: &'static str = Preferences::NAME;
    const NAMESPACE: &'static str = ns::ARCHIVE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        match method {
            IqMethod::Get => Ok(Self::Get),
            IqMethod::Set => match Preferences::parse(payload) {
                Ok(wanted) => Ok(Self::Set(wanted)),
                Err(error) => Err(StanzaError::new(error.condition()).with_text(error.to_string())),
            },
        }
    }
}

// === impl PreferencesFilter ===

impl Archiving for PreferencesFilter {
    fn archives(&self, contact: &Jid, host: &Host, account: AccountView<'_>) -> bool {
        let kept = || account.kept.get::<ArchivePreferences>();
        host.archive
            && kept().is_none_or(|ArchivePreferences(preferences)| {
                archives(preferences, contact, || account.roster.lists(contact))
            })
    }
}

// === impl ArchivePreferences ===

impl AccountData for ArchivePreferences {
    const KIND: &'static str = KIND;

    fn read(records: &[Datum]) -> Result<Option<Self>, StoreError> {
        let first = records.first();
        first
            .map(|datum| Self::from_record(&datum.value))
            .transpose()
    }
}

impl Record for ArchivePreferences {
    const NAME: &'static str = "archiving preferences";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let Self(preferences) = self;
        let texts = |jids: &[Jid]| jids.iter().map(ToString::to_string).collect();
        let default = match preferences.default {
            Policy::Always => PolicyMessage::Always,
            Policy::Never => PolicyMessage::Never,
            Policy::Roster => PolicyMessage::Roster,
        };
        let message = PreferencesMessage {
            default: default.into(),
            always: texts(&preferences.always),
            never: texts(&preferences.never),
        };
        message.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordError> {
        let message = PreferencesMessage::decode(body)?;
        let default = match PolicyMessage::try_from(message.default) {
            Ok(PolicyMessage::Always) => Policy::Always,
            Ok(PolicyMessage::Never) => Policy::Never,
            Ok(PolicyMessage::Roster) => Policy::Roster,
            Err(_) => return Err(RecordError::Field("unknown default policy")),
        };
        let jids = |texts: Vec<String>| {
            let jids = texts.iter().map(|text| Jid::parse(text));
            jids.collect::<Result<Vec<_>, _>>()
                .map_err(|_| RecordError::Field("an entry is not a valid JID"))
        };
        Ok(Self(Preferences {
            default,
            always: jids(message.always)?,
            never: jids(message.never)?,
        }))
    }
}
