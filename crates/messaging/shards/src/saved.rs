//! The saved form of an account's resumable sessions, kept across a restart.
//!
//! The last node to stop saves its sessions, and restores them when it starts. They register with their homes like
//! any other session, and their contacts notice nothing.

use bytes::Bytes;
use futures_util::future::join_all;
use rookery_accounts::decode_legacy_sessions;
use rookery_delivery::{SessionId, SessionKey};
use rookery_stanza::{BareJid, Jid};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};

use crate::homes::AccountRouter;
use crate::shard::{HoldNotifications, ListHandovers, RestoreHandover, RestoreSession};

/// The serialised sessions of one account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedAccount {
    /// The account that the sessions belong to.
    pub account: BareJid,
    /// The state of all the account's sessions, in the legacy format of earlier versions.
    pub legacy_state: Bytes,
    /// The serialised sessions, in the form that [`rookery_delivery::LocalSessions::restore`] reads. A session that is
    /// not listed has ended.
    pub sessions: Vec<(SessionKey, Bytes)>,
    /// Sessions that ended in the shutdown, and whose unavailable presence may not have reached saved sessions.
    pub unannounced: Vec<Jid>,
    /// Whether the sessions must send their presence and probes again, because other nodes saved theirs much earlier.
    pub repeats_presence: bool,
    /// The account's [unfinished work](rookery_accounts::Account::handover); empty if it had none.
    pub handover: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct SavedAccountRecord {
    #[prost(string, tag = "1")]
    account: String,
    /// The sessions' state in the legacy format: a nested record with its own version.
    #[prost(bytes = "bytes", tag = "2")]
    known: Bytes,
    #[prost(message, repeated, tag = "3")]
    sessions: Vec<SavedSessionRecord>,
    /// Resourceparts. Version 0.1.0 ignores them.
    #[prost(string, repeated, tag = "4")]
    unannounced: Vec<String>,
    #[prost(bool, tag = "5")]
    repeats_presence: bool,
    #[prost(bytes = "bytes", tag = "6")]
    handover: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct SavedSessionRecord {
    #[prost(string, tag = "1")]
    jid: String,
    #[prost(fixed64, tag = "2")]
    id: u64,
    /// The serialised session: a nested record with its own version.
    #[prost(bytes = "bytes", tag = "3")]
    written: Bytes,
}

// === impl AccountRouter ===

impl AccountRouter {
    /// Restores an account's sessions. Must be called before any client can bind a resource.
    pub async fn restore_account(&self, saved_account: SavedAccount) {
        let SavedAccount {
            account,
            legacy_state: known,
            repeats_presence,
            sessions,
            ..
        } = saved_account;
        let home = self.shards.index_of(account.as_jid());
        let mut known = if known.is_empty() {
            Vec::new()
        } else {
            decode_legacy_sessions(&known).unwrap_or_else(|error| {
                tracing::error!(%account, %error, "discarding session state that an earlier Rookery version saved: cannot decode it");
                Vec::new()
            })
        };
        let wake = sessions.into_iter().map(|(session, written)| {
            let at = known.iter().position(|it| it.key.id == session.id);
            let known = at.map(|at| known.swap_remove(at));
            let wake = RestoreSession {
                session,
                serialized: written,
                legacy_state: known,
                repeats_presence,
            };
            self.shards.send_to_shard(home, wake)
        });
        join_all(wake).await;
    }

    /// Sends no more push notifications. Returns whether an earlier one awaits its answer.
    pub(crate) async fn hold_notifications(&self) -> bool {
        let shards = self.shards.all();
        let answers = join_all(shards.iter().map(|shard| shard.send(HoldNotifications))).await;
        answers.into_iter().flatten().any(|it| it)
    }

    /// The unfinished work of the accounts on this node.
    pub(crate) async fn handovers(&self) -> Vec<(BareJid, Bytes)> {
        let shards = self.shards.all();
        let lists = join_all(shards.iter().map(|shard| shard.send(ListHandovers))).await;
        lists.into_iter().flatten().flatten().collect()
    }

    pub(crate) async fn restore_handover(&self, account: BareJid, work: Bytes) {
        let home = self.shards.index_of(account.as_jid());
        self.shards
            .send_to_shard(home, RestoreHandover(account, work))
            .await;
    }
}

// === impl SavedAccount ===

impl SavedAccount {
    pub(crate) fn new(account: &BareJid) -> Self {
        Self {
            account: account.clone(),
            legacy_state: Bytes::new(),
            sessions: Vec::new(),
            unannounced: Vec::new(),
            repeats_presence: false,
            handover: Bytes::new(),
        }
    }
}

impl VersionedRecord for SavedAccount {
    const NAME: &'static str = "hibernating account";
    /// Version 1 stored the account's data about its sessions in one field, the legacy one. Version
    /// 2 stores that data with each session.
    const VERSION: u32 = 2;

    fn encode_body(&self) -> Vec<u8> {
        let sessions = self
            .sessions
            .iter()
            .map(|(key, written)| SavedSessionRecord {
                jid: key.jid.as_str().to_owned(),
                id: key.id.0,
                written: written.clone(),
            });
        let resources = self.unannounced.iter().filter_map(Jid::resource);
        let message = SavedAccountRecord {
            account: self.account.to_string(),
            known: self.legacy_state.clone(),
            sessions: sessions.collect(),
            unannounced: resources.map(str::to_owned).collect(),
            repeats_presence: self.repeats_presence,
            handover: self.handover.clone(),
        };
        prost::Message::encode_to_vec(&message)
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let message: SavedAccountRecord = prost::Message::decode(body)?;
        let account = BareJid::parse(&message.account);
        let account = account.map_err(|_| RecordDecodeError::Field("invalid account JID"))?;
        let sessions = message.sessions.into_iter().map(|session| {
            let jid: Jid = (session.jid.parse())
                .map_err(|_| RecordDecodeError::Field("invalid session JID"))?;
            if jid.bare() != account {
                return Err(RecordDecodeError::Field(
                    "a saved session belongs to another account",
                ));
            }
            let id = SessionId(session.id);
            Ok((SessionKey { jid, id }, session.written))
        });
        let unannounced = message.unannounced.iter().map(|resource| {
            let jid = account.to_jid().with_resource(resource);
            jid.map_err(|_| RecordDecodeError::Field("invalid session JID"))
        });
        Ok(Self {
            unannounced: unannounced.collect::<Result<_, _>>()?,
            sessions: sessions.collect::<Result<_, RecordDecodeError>>()?,
            account,
            legacy_state: message.known,
            repeats_presence: message.repeats_presence,
            handover: message.handover,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Golden bytes that must stay readable: never change these, only add new ones.
    const VERSION_1: &[u8] = b"\x08\x01\x12\x46\
        \x0a\x11romeo@example.org\
        \x12\x05known\
        \x1a\x2a\x0a\x16romeo@example.org/desk\x11\x2a\x00\x00\x00\x00\x00\x00\x00\x1a\x07session";

    fn romeo() -> SavedAccount {
        let account = BareJid::parse("romeo@example.org").unwrap();
        let key = SessionKey {
            jid: account.to_jid().with_resource("desk").unwrap(),
            id: SessionId(42),
        };
        SavedAccount {
            account,
            legacy_state: Bytes::from_static(b"known"),
            sessions: vec![(key, Bytes::from_static(b"session"))],
            unannounced: Vec::new(),
            repeats_presence: false,
            handover: Bytes::new(),
        }
    }

    #[test]
    fn golden_bytes_are_written_and_read() {
        let written = romeo().to_record();
        assert_eq!(written.first_chunk(), Some(b"\x08\x02"));
        assert_eq!(written.get(2..), VERSION_1.get(2..));
        assert_eq!(SavedAccount::from_record(VERSION_1).unwrap(), romeo());
    }

    #[test]
    fn a_saved_session_of_another_account_is_refused() {
        let mut wrong = romeo();
        wrong.account = BareJid::parse("juliet@example.org").unwrap();
        let error = SavedAccount::from_record(&wrong.to_record()).unwrap_err();
        assert!(error.to_string().contains("another account"), "{error}");
    }
}
