//! Builds one statement for the messages and confirmations of many logs, and reads its result.

use std::collections::{BTreeMap, HashMap, HashSet};

use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{AppendOutcome, NewMessageRow};
use tokio_postgres::Row;

use super::columns::{self, MessageColumns, MessageWrite, SearchableDomains};
use super::writer::AppendJob;
use crate::statement::{Statement, column, localpart, unsigned};

/// The epoch that marks a log without messages in the batch.
const ONLY_CONFIRMATIONS: i64 = -1;

/// What a statement contains, for reading its result.
pub(super) struct Batch {
    /// The logs, in the order of their numbers.
    accounts: Vec<BareJid>,
    /// The outcome of each message, unless the result says otherwise.
    outcomes: Vec<AppendOutcome>,
}

/// What a statement has written.
pub(super) struct BatchResult {
    /// One for each message of the statement, in the order of the jobs. Those of locked logs mean nothing.
    pub(super) outcomes: Vec<AppendOutcome>,
    pub(super) locked: Vec<BareJid>,
}

impl Batch {
    /// Builds the statement for the jobs' confirmations, and for as many of their unwritten messages as fit.
    pub(super) fn new(jobs: &[AppendJob], searchable: &SearchableDomains) -> (Self, MessageWrite) {
        let mut rows: Vec<_> = jobs.iter().flat_map(AppendJob::unwritten).collect();
        rows.truncate(independent_prefix(&rows));
        let confirming = jobs.iter().filter(|job| !job.confirmed.is_empty());
        // All nodes create logs in this order, so their batches cannot deadlock.
        let mut epochs: BTreeMap<_, _> = confirming
            .map(|job| (&job.account, ONLY_CONFIRMATIONS))
            .collect();
        epochs.extend(
            rows.iter()
                .map(|row| (&row.account, row.epoch.cast_signed())),
        );
        let batch = Self {
            accounts: epochs.keys().copied().cloned().collect(),
            outcomes: rows
                .iter()
                .map(|row| AppendOutcome::Stored(row.id))
                .collect(),
        };
        (batch, statement(&epochs, &rows, jobs, searchable))
    }

    /// Reads the statement's result, which lists only the refused messages and the locked logs.
    pub(super) fn read(self, refused: &[Row]) -> Result<BatchResult, StoreError> {
        let (mut outcomes, mut locked) = (self.outcomes, Vec::new());
        let unknown = || StoreError::Corrupt("no such entry in the batch".to_owned());
        for refusal in refused {
            let number: i64 = column(refusal, 0)?;
            let (index, reason) = (
                usize::try_from(number - 1).map_err(|_| unknown())?,
                column::<&str>(refusal, 1)?,
            );
            if reason == "locked" {
                locked.push(self.accounts.get(index).ok_or_else(unknown)?.clone());
                continue;
            }
            let (outcome, id) = (
                outcomes.get_mut(index).ok_or_else(unknown)?,
                columns::id(refusal, 2)?,
            );
            *outcome = match reason {
                // The id has a random half, so an attempt of this append with an unknown outcome has stored it.
                "duplicate" if *outcome == AppendOutcome::Stored(id) => continue,
                "duplicate" => AppendOutcome::Duplicate(id),
                "fenced" => AppendOutcome::Fenced {
                    epoch: unsigned(refusal, 2)?,
                },
                _ => AppendOutcome::OutOfOrder { last: id },
            };
        }
        Ok(BatchResult { outcomes, locked })
    }
}

/// How many leading messages fit into one statement; at least one, unless there are none.
///
/// The statement checks each message only against what was stored before it. So within one log, the messages must have
/// the same epoch, rising ids and different deduplication ids.
fn independent_prefix(rows: &[&NewMessageRow]) -> usize {
    let mut last = HashMap::with_capacity(rows.len());
    let mut seen = HashSet::with_capacity(rows.len());
    let is_independent = |row: &'_ &NewMessageRow| {
        let before = last.insert(row.account.clone(), (row.epoch, row.id.order()));
        before.is_none_or(|(epoch, order)| epoch == row.epoch && order < row.id.order())
            && seen.insert((row.account.clone(), row.message.ingress))
    };
    rows.iter().copied().take_while(is_independent).count()
}

fn statement(
    epochs: &BTreeMap<&BareJid, i64>,
    rows: &[&NewMessageRow],
    jobs: &[AppendJob],
    searchable: &SearchableDomains,
) -> MessageWrite {
    let numbers: HashMap<&BareJid, i32> = epochs.keys().copied().zip(1..).collect();
    let number = |account| numbers.get(account).copied().unwrap_or_default();

    let (mut confirmed_logs, mut confirmed_keys, mut confirmed_salts) =
        (Vec::new(), Vec::new(), Vec::new());
    for AppendJob {
        account,
        confirmed: ids,
        ..
    } in jobs
    {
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
    // This is planned faster than a join with `begin_write`.
    let sql =
        "SELECT * FROM rookery.append_unless_locked(CASE WHEN rookery.begin_write($1) THEN $3 END,
        $4, $5, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21, $22, $6, $7, $8)";
    let statement = Statement::write(sql)
        .frequent()
        .with(
            epochs
                .keys()
                .map(|it| it.domain().to_owned())
                .collect::<Vec<_>>(),
        )
        .with(epochs.keys().copied().map(localpart).collect::<Vec<_>>())
        .with(epochs.values().copied().collect::<Vec<_>>())
        .with(confirmed_logs)
        .with(confirmed_keys)
        .with(confirmed_salts)
        .with(
            rows.iter()
                .map(|row| number(&row.account))
                .collect::<Vec<_>>(),
        );
    messages.add_to(statement)
}
