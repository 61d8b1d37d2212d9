//! Where the conversion of one row puts its results.

use std::collections::BTreeSet;

use rookery_import_stream::{AccountData, Place, ReadError, Record, Sink, Sorter};

use crate::room::Nicknames;
use crate::{Options, join, uploads};

/// Caches, sessions and derived indexes, in SQL and in Mnesia.
const TRANSIENT_TABLES: &str = "bosh bytestream caps_features carboncopy iq_response mod_register_ip motd_users \
    mqtt_session mqtt_sub muc_online_room muc_online_users proxy65 pubsub_index pubsub_last_item pubsub_orphan \
    reg_users_counter roster_version route route_multicast s2s schema_version session session_counter sip_session sm \
    sql_pool temporarily_blocked vcard_search vcard_xupdate";

/// Why a row is not converted.
pub(crate) enum Fault {
    Damaged(String),
    Fatal(ReadError),
}

pub(crate) type Converted = Result<(), Fault>;

/// State that is kept until all rows are read.
#[derive(Default)]
pub(crate) struct Pending {
    pub(crate) parts: Sorter,
    pub(crate) nicknames: Nicknames,
    /// The possible owners of uploads; `None` without uploads.
    accounts: Option<BTreeSet<String>>,
    /// Tells apart the row ids of different databases.
    pub(crate) database: usize,
}

/// The destination of one row.
pub(crate) struct Output<'a> {
    pub(crate) sink: &'a mut dyn Sink,
    pub(crate) pending: &'a mut Pending,
    /// Empty if the row does not tell.
    pub(crate) owner: &'a str,
    pub(crate) place: Place<'a>,
}

impl From<String> for Fault {
    fn from(reason: String) -> Self {
        Self::Damaged(reason)
    }
}

impl From<ReadError> for Fault {
    fn from(error: ReadError) -> Self {
        Self::Fatal(error)
    }
}

impl Pending {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            accounts: options.uploads.as_ref().map(|_| BTreeSet::new()),
            ..Self::default()
        }
    }

    /// Emits the joined records and the uploads.
    pub(crate) fn finish(
        mut self,
        options: &Options,
        sink: &mut dyn Sink,
    ) -> Result<(), ReadError> {
        if sink.only_archives_of().is_some() {
            return Ok(());
        }
        join::emit(&mut self, sink)?;
        self.nicknames.report_unused(sink.report());
        uploads::read(options, &self.accounts.unwrap_or_default(), sink)
    }
}

impl Output<'_> {
    /// Runs a conversion, and reports its damage.
    pub(crate) fn convert(
        &mut self,
        convert: impl FnOnce(&mut Self) -> Converted,
    ) -> Result<(), ReadError> {
        match convert(self) {
            Ok(()) => {}
            Err(Fault::Damaged(reason)) if self.owner.is_empty() => {
                self.sink.report().incomplete(self.place, reason);
            }
            Err(Fault::Damaged(reason)) => self.sink.damaged(self.owner, self.place, &reason),
            Err(Fault::Fatal(error)) => return Err(error),
        }
        Ok(())
    }

    pub(crate) fn record(&mut self, record: Record) -> Converted {
        Ok(self.sink.record(self.owner, self.place, record)?)
    }

    pub(crate) fn account(&mut self, data: AccountData) -> Converted {
        if let Some(accounts) = &mut self.pending.accounts
            && !accounts.contains(self.owner)
        {
            accounts.insert(self.owner.to_owned());
        }
        self.record(Record::Account(data))
    }

    pub(crate) fn omitted(&mut self, what: &str) {
        match self.owner {
            "" => self.sink.report().omitted(what, 1, self.place),
            owner => self.sink.report().omitted(what, 1, owner),
        }
    }
}

pub(crate) fn is_transient(table: &str) -> bool {
    TRANSIENT_TABLES.split(' ').any(|it| it == table)
}

pub(crate) fn non_empty(text: impl Into<String>) -> Option<String> {
    Some(text.into()).filter(|it| !it.is_empty())
}
