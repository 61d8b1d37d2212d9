//! Stored spam and abuse reports (XEP-0377), one for each pair of reporter and reported address.
//!
//! A user's report is a record of that user's account, and moves to the host if the account cannot keep it. Another
//! server's report is a record of the reported account's host.

use prost::Message;
use rookery_stanza::BareJid;

use crate::record::VersionedRecord as _;
use crate::{
    AccountDataStore, AccountRecordUpdate, AccountRecordWrite, SearchTerm, StoreError,
    WriteFencingToken,
};

/// The kind of the reports of local users.
pub const USER_KIND: &str = "report";
/// The kind of the reports of other servers.
pub const SERVER_KIND: &str = "host.report";
/// The kind of the reports of local users that have moved to their host.
pub const MOVED_KIND: &str = "host.user_report";
/// The kinds of reports in a host's own records.
pub const HOST_KINDS: [&str; 2] = [SERVER_KIND, MOVED_KIND];
/// All kinds of reports.
pub const KINDS: [&str; 3] = [USER_KIND, SERVER_KIND, MOVED_KIND];

const DAY_MILLIS: u64 = 24 * 60 * 60 * 1000;

/// A report, with its copies of the reported messages.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AbuseReport {
    /// The bare JID of a local account, or the domain of another server.
    #[prost(string, tag = "1")]
    pub reporter: String,
    /// The address that the reporter has named.
    #[prost(string, tag = "2")]
    pub reported: String,
    /// The real JID of a local room's occupant, which the reporter must not learn. Otherwise the same as `reported`.
    #[prost(string, tag = "3")]
    pub sender: String,
    /// When the first report of the pair arrived, in Unix milliseconds.
    #[prost(uint64, tag = "4")]
    pub time: u64,
    /// `spam`, `abuse` or `other`.
    #[prost(string, tag = "5")]
    pub reason: String,
    /// The reporter's comment.
    #[prost(string, tag = "6")]
    pub comment: String,
    /// The reported messages, oldest first.
    #[prost(message, repeated, tag = "7")]
    pub messages: Vec<MessageCopy>,
    /// Whether the reporter's host keeps this report of a user.
    #[prost(bool, tag = "8")]
    pub is_moved: bool,
}

/// The text of a reported message.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MessageCopy {
    /// When the message was received, in Unix milliseconds.
    #[prost(uint64, optional, tag = "1")]
    pub time: Option<u64>,
    /// The start of the message's text, or of its XML if it has no text.
    #[prost(string, tag = "2")]
    pub text: String,
}

crate::protobuf_record!(AbuseReport, "abuse report");

impl AbuseReport {
    /// Whether another server has sent the report.
    pub fn is_from_server(&self) -> bool {
        !self.reporter.contains('@')
    }

    /// Whether the report is too old at `now`, for a host that keeps reports for `days`.
    pub fn is_expired(&self, days: u32, now: u64) -> bool {
        days == 0 || now.saturating_sub(self.time) >= u64::from(days) * DAY_MILLIS
    }

    /// A user's report as the host keeps it.
    #[must_use]
    pub fn moved(mut self) -> Self {
        self.is_moved = true;
        self
    }

    /// The account or host that has the record.
    pub fn owner(&self) -> BareJid {
        match (self.reporter.split_once('@'), self.reported.split_once('@')) {
            (None, Some((_, host))) => BareJid::from_prepared(host),
            (Some((_, host)), _) if self.is_moved => BareJid::from_prepared(host),
            _ => BareJid::from_prepared(&self.reporter),
        }
    }

    /// The kind and the name of the record.
    pub fn key(&self) -> (&'static str, String) {
        if self.is_from_server() {
            (SERVER_KIND, format!("{} {}", self.reporter, self.reported))
        } else if self.is_moved {
            // Without `sender`, which is hidden from some of those who dismiss a report.
            let name = format!("{} {} {}", self.reporter, self.time, self.reported);
            (MOVED_KIND, name)
        } else {
            (USER_KIND, self.reported.clone())
        }
    }

    /// The write that stores the report.
    pub fn put(&self) -> AccountRecordWrite {
        let (kind, name) = self.key();
        AccountRecordWrite::Put {
            kind,
            name,
            value: self.to_record(),
            terms: vec![sender_term(&self.sender)],
        }
    }

    /// The write that erases the report.
    pub fn removal(&self) -> AccountRecordWrite {
        let (kind, name) = self.key();
        AccountRecordWrite::Remove { kind, name }
    }

    /// Erases the report from the store.
    pub async fn erase(&self, store: &dyn AccountDataStore) -> Result<(), StoreError> {
        let update = AccountRecordUpdate {
            account: self.owner(),
            writes: vec![self.removal()],
            limit: u64::MAX,
        };
        let updated = store.update_data(update, WriteFencingToken::NONE);
        updated.await.map(drop)
    }
}

/// The search term for the reports about a sender. The store matches by prefix, so it ends in a character that no JID has.
pub fn sender_term(sender: &str) -> SearchTerm {
    SearchTerm {
        field: "sender",
        text: format!("{sender}\t"),
    }
}
