//! Converts a session's inbox to and from its protobuf record.

use rookery_delivery::{SessionDelivery, UndeliveredStanzaRecovery};
use rookery_stanza::StoredMessageId;
use rookery_storage::record::RecordDecodeError;

use super::inbox::{Inbox, SessionBacklog, UnstoredMessageQueue};
use crate::account::durable;
use crate::account::registration::{
    AccountSessionRecord, BacklogRecord, MessageLogIdRecord, UnstoredMessageRecord, stanza,
};

impl Inbox {
    pub(in crate::account) fn write(&self, record: &mut AccountSessionRecord) {
        record.backlog = self.backlog.as_deref().map(write_backlog);
        (record.after, record.is_ahead) = (self.after.map(Into::into), self.is_ahead);
    }

    pub(in crate::account) fn take_from(
        record: &mut AccountSessionRecord,
    ) -> Result<Self, RecordDecodeError> {
        Ok(Self {
            after: record.after.map(Into::into),
            backlog: record
                .backlog
                .take()
                .map(read_backlog)
                .transpose()?
                .map(Box::new),
            is_ahead: record.is_ahead,
            ..Self::default()
        })
    }
}

fn write_backlog(backlog: &SessionBacklog) -> BacklogRecord {
    let own = |wanted: bool| {
        let own = backlog
            .routed_rows
            .iter()
            .filter(move |(_, had)| **had == wanted);
        own.map(|(row, _)| MessageLogIdRecord::from(*row)).collect()
    };
    BacklogRecord {
        own: own(false),
        had: own(true),
        last_delivered: backlog.last_delivered.map(Into::into),
        confirmed: backlog.confirmed.iter().copied().map(Into::into).collect(),
        unlogged: backlog
            .unlogged
            .iter()
            .map(|(before, message)| write_unlogged(*before, message))
            .collect(),
    }
}

fn write_unlogged(
    before: Option<StoredMessageId>,
    message: &SessionDelivery,
) -> UnstoredMessageRecord {
    UnstoredMessageRecord {
        before: before.map(MessageLogIdRecord::from),
        xml: durable::write(&message.stanza),
        digest: message.recovery.digest(),
    }
}

/// Restores a session's backlog, which then rereads the message log from the start.
fn read_backlog(message: BacklogRecord) -> Result<SessionBacklog, RecordDecodeError> {
    let own = message.own.into_iter().map(|row| (row.into(), false));
    let had = message.had.into_iter().map(|row| (row.into(), true));
    let unlogged = message.unlogged.into_iter().map(read_unlogged);
    let unlogged: Vec<_> = unlogged.collect::<Result<_, _>>()?;
    Ok(SessionBacklog {
        routed_rows: own.chain(had).collect(),
        last_delivered: message.last_delivered.map(Into::into),
        confirmed: message.confirmed.into_iter().map(Into::into).collect(),
        unlogged: UnstoredMessageQueue::of(unlogged.into_iter()),
        ..SessionBacklog::default()
    })
}

fn read_unlogged(
    message: UnstoredMessageRecord,
) -> Result<(Option<StoredMessageId>, SessionDelivery), RecordDecodeError> {
    let delivery = SessionDelivery {
        recovery: UndeliveredStanzaRecovery::unstored(message.digest),
        ..stanza(message.xml)?.into()
    };
    Ok((message.before.map(StoredMessageId::from), delivery))
}
