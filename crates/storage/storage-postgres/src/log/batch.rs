//! Builds one call of `rookery.append` for the messages and confirmations of many logs, and reads its result.

use std::collections::{BTreeMap, HashMap, HashSet};

use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{AppendOutcome, NewMessageRow, StoredMessageId};
use tokio_postgres::Row;

use super::columns::{self, MessageColumns, MessageWrite, SearchableDomains};
use crate::statement::{Statement, column, localpart, unsigned};

/// The epoch that marks a log without messages in the batch.
const ONLY_CONFIRMATIONS: i64 = -1;

/// Delivered messages of one log.
#[derive(Debug)]
pub(super) struct Confirmation {
    pub(super) account: BareJid,
    pub(super) ids: Vec<StoredMessageId>,
}

/// How many leading messages fit into one statement; at least one, unless there are none.
///
/// The statement checks each message only against what was stored before it. So within one log, the messages must have
/// the same epoch, rising ids and different deduplication ids.
pub(super) fn independent_prefix(rows: &[NewMessageRow]) -> usize {
    let mut last = HashMap::with_capacity(rows.len());
    let mut seen = HashSet::with_capacity(rows.len());
    let is_independent = |row: &'_ &NewMessageRow| {
        let before = last.insert(row.account.clone(), (row.epoch, row.id.order()));
        before.is_none_or(|(epoch, order)| epoch == row.epoch && order < row.id.order())
            && seen.insert((row.account.clone(), row.message.ingress))
    };
    rows.iter().take_while(is_independent).count()
}

/// Builds the statement for messages that [`independent_prefix`] accepts.
pub(super) fn statement(
    rows: &[NewMessageRow],
    confirmations: &[Confirmation],
    searchable: &SearchableDomains,
) -> MessageWrite {
    // All nodes lock logs in this order, so their batches cannot deadlock.
    let mut epochs: BTreeMap<&BareJid, i64> = BTreeMap::new();
    epochs.extend(
        confirmations
            .iter()
            .map(|it| (&it.account, ONLY_CONFIRMATIONS)),
    );
    epochs.extend(
        rows.iter()
            .map(|row| (&row.account, row.epoch.cast_signed())),
    );
    let numbers: HashMap<&BareJid, i32> = epochs.keys().copied().zip(1..).collect();
    let number = |account| numbers.get(account).copied().unwrap_or_default();

    let (mut confirmed_logs, mut confirmed_keys, mut confirmed_salts) =
        (Vec::new(), Vec::new(), Vec::new());
    for Confirmation { account, ids } in confirmations {
        confirmed_logs.extend(std::iter::repeat_n(number(account), ids.len()));
        confirmed_keys.extend(ids.iter().map(|id| id.order().cast_signed()));
        confirmed_salts.extend(ids.iter().map(|id| id.salt().cast_signed()));
    }
    let mut messages = MessageColumns::default();
    for row in rows {
        messages.push(
            row.id,
            &row.message,
            searchable.words(&row.account, &row.message.payload),
        );
    }
    let statement = Statement::write(
        "SELECT refused.* FROM rookery.begin_write($1) LEFT JOIN rookery.append(
            $3, $4, $5, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, $6, $7, $8
        ) AS refused ON true",
    )
    .with(epochs.keys().map(|it| it.domain().to_owned()).collect::<Vec<_>>())
    .with(epochs.keys().copied().map(localpart).collect::<Vec<_>>())
    .with(epochs.values().copied().collect::<Vec<_>>())
    .with(confirmed_logs)
    .with(confirmed_keys)
    .with(confirmed_salts)
    .with(rows.iter().map(|row| number(&row.account)).collect::<Vec<_>>());
    messages.add_to(statement)
}

/// Converts the statement's result, which lists only the refused messages, to one outcome for each message.
pub(super) fn outcomes(
    rows: &[NewMessageRow],
    refused: &[Row],
) -> Result<Vec<AppendOutcome>, StoreError> {
    let mut outcomes: Vec<_> = rows
        .iter()
        .map(|row| AppendOutcome::Stored(row.id))
        .collect();
    for refusal in refused {
        let Some(number) = column::<Option<i64>>(refusal, 0)? else {
            continue;
        };
        let outcome = usize::try_from(number - 1)
            .ok()
            .and_then(|it| outcomes.get_mut(it));
        let outcome = outcome
            .ok_or_else(|| StoreError::Corrupt("no such message in the batch".to_owned()))?;
        let id = columns::id(refusal, 2)?;
        *outcome = match column(refusal, 1)? {
            // The id has a random half, so this is the same append: an attempt with an unknown outcome has stored it.
            "duplicate" if *outcome == AppendOutcome::Stored(id) => continue,
            "duplicate" => AppendOutcome::Duplicate(id),
            "fenced" => AppendOutcome::Fenced {
                epoch: unsigned(refusal, 2)?,
            },
            _ => AppendOutcome::OutOfOrder { last: id },
        };
    }
    Ok(outcomes)
}
