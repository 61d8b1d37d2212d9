//! Archive queries. Each archive is a Redis stream in time order. An index by correspondent is brought up to date when
//! a query needs it.

use redis::{Cmd, Value, cmd};
use rookery_stanza::{BareJid, Jid};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ArchiveFilter, ArchiveIdRange, ArchivePageDirection, ArchivePageQuery, MAX_ORIGIN_SCAN,
    MessageIdDigest, MessageLogScanResult, MessageRow, PAGE_BYTES, StoredMessageId,
};

use super::place::{self, CorrespondentIndexEntry};
use super::record::RedisMessageRow;
use crate::keys::RedisKeyBuilder;
use crate::reply;
use crate::store::RedisStore;

/// Number of index entries read per request.
pub(super) const INDEX_PAGE_SIZE: usize = 512;

/// An inclusive range of stored messages, given by their sort keys. A sort key is the first half of
/// a message id, and is derived from the time at which the message was appended.
#[derive(Clone, Copy, Debug)]
pub(super) struct MessageSortKeyRange {
    pub(super) from: u64,
    pub(super) to: u64,
}

/// An archived message as read from the Redis stream. Other Redis keys say whether it awaits delivery, and whether its
/// payload was replaced, for example by a retraction.
#[derive(Debug)]
pub(super) struct ArchiveStreamEntry {
    pub(super) order: u64,
    pub(super) stored: RedisMessageRow,
}

// === impl ArchiveStreamEntry ===

impl ArchiveStreamEntry {
    pub(super) fn id(&self) -> StoredMessageId {
        StoredMessageId::from_halves(self.order, self.stored.salt)
    }

    /// Parses the entries of a stream reply.
    pub(super) fn read(answer: Value) -> Result<Vec<Self>, StoreError> {
        let entry = |entry: Value| {
            let [place, fields] = reply::exactly(reply::list(entry)?)?;
            let record = reply::list(fields)?.into_iter().nth(1).unwrap_or_default();
            Ok(Self {
                order: place::order(&reply::text(place)?)?,
                stored: RedisMessageRow::read(&reply::bytes(record)?)?,
            })
        };
        reply::list(answer)?.into_iter().map(entry).collect()
    }
}

// === impl MessageSortKeyRange ===

impl MessageSortKeyRange {
    /// Converts the filter's time bounds to a range of message ids. The range is exact only if the timestamp in each id
    /// equals the time at which the message was received.
    pub(super) fn of(filter: &ArchiveFilter) -> Self {
        Self::with_lead(filter, 0)
    }

    /// Converts the filter's time bounds to a range of message ids, and extends the range by `ahead` milliseconds at
    /// the newer end. The timestamp in an id may be that much later than the message's receive time.
    pub(super) fn with_lead(filter: &ArchiveFilter, ahead: u64) -> Self {
        let until = ArchiveFilter {
            end: filter.end.map(|end| end.saturating_add(ahead)),
            ..ArchiveFilter::default()
        };
        Self {
            from: filter.first_order(),
            to: until.end_order().saturating_sub(1),
        }
    }

    /// Shrinks this range to the messages that are still to be read. `order` is the sort key of the
    /// last message read, and `end` is the paging direction.
    pub(super) fn beyond(self, order: u64, end: ArchivePageDirection) -> Self {
        match end {
            ArchivePageDirection::Oldest => Self {
                from: self.from.max(order.saturating_add(1)),
                ..self
            },
            ArchivePageDirection::Newest => match order.checked_sub(1) {
                Some(to) => Self {
                    to: self.to.min(to),
                    ..self
                },
                None => Self { from: 1, to: 0 },
            },
        }
    }

    pub(super) fn is_empty(self) -> bool {
        self.from > self.to
    }

    /// Builds the command that reads only the oldest or the newest message in the range.
    fn end_of_stream(self, keys: &RedisKeyBuilder, end: ArchivePageDirection) -> Cmd {
        let (command, from, to) = self.of_stream(end);
        let mut command = cmd(command);
        command.arg(keys.key("rows")).arg(from).arg(to);
        command.arg("COUNT").arg(1);
        command
    }

    /// Returns the command and the two stream ids that read this range: `XRANGE` for oldest first, or `XREVRANGE` for
    /// newest first.
    fn of_stream(self, end: ArchivePageDirection) -> (&'static str, String, String) {
        let (from, to) = (place::stream_id(self.from), place::stream_id(self.to));
        match end {
            ArchivePageDirection::Oldest => ("XRANGE", from, to),
            ArchivePageDirection::Newest => ("XREVRANGE", to, from),
        }
    }

    /// Converts this range to `ZRANGEBYLEX` bounds for the archive's per-correspondent index. They
    /// select only messages exchanged with the JID `with`.
    pub(super) fn of_index(self, with: &BareJid) -> (String, String) {
        let digest = place::bare_jid_digest(with);
        // The suffix `g` makes the upper bound include all entries with the sort key `self.to`: in
        // an entry, hex digits follow the sort key, and `g` sorts after any hex digit.
        (
            format!("[{digest}{:016x}", self.from),
            format!("({digest}{:016x}g", self.to),
        )
    }
}

impl RedisStore {
    /// Reads the first archived messages that match a query. The query selects oldest or newest first.
    pub(super) async fn scan_archive(
        &self,
        account: &BareJid,
        query: &ArchivePageQuery,
    ) -> Result<MessageLogScanResult, StoreError> {
        let keys = self.dispatcher.keys(account);
        let ahead = self.max_id_lead(&keys, &query.filter).await?;
        let mut range = MessageSortKeyRange::with_lead(&query.filter, ahead);
        if let Some(after) = query.after {
            range = range.beyond(after.order(), ArchivePageDirection::Oldest);
        }
        if let Some(before) = query.before {
            range = range.beyond(before.order(), ArchivePageDirection::Newest);
        }
        if range.is_empty() {
            let rows = Vec::new();
            return Ok(MessageLogScanResult {
                rows,
                is_last: true,
            });
        }
        let ArchivePageQuery {
            filter, end, limit, ..
        } = query;
        let (found, is_last) = if ahead == 0 {
            self.read_range(&keys, filter.with.as_ref(), range, *end, *limit)
                .await?
        } else {
            self.read_matching(&keys, filter, range, *end, *limit)
                .await?
        };
        let rows = self.complete_rows(&keys, found).await?;
        Ok(MessageLogScanResult { rows, is_last })
    }

    /// Reads up to `limit` archived messages in `range`, oldest or newest first, optionally for one correspondent only.
    /// The returned flag is `true` if no more messages remain in `range`.
    pub(super) async fn read_range(
        &self,
        keys: &RedisKeyBuilder,
        with: Option<&Jid>,
        range: MessageSortKeyRange,
        end: ArchivePageDirection,
        limit: usize,
    ) -> Result<(Vec<ArchiveStreamEntry>, bool), StoreError> {
        if let Some(with) = with {
            return self.by_index(keys, with, range, end, limit).await;
        }
        let some = self.range_command(keys, range, end, limit);
        let (found, more) = parse_rows(reply::one(self.dispatcher.read(keys, vec![some]).await?)?)?;
        Ok((found, more == 0))
    }

    /// Reads up to `limit` messages exchanged with one correspondent, oldest or newest first, using the
    /// per-correspondent index. The returned flag is `true` if no more messages remain in `range`.
    async fn by_index(
        &self,
        keys: &RedisKeyBuilder,
        with: &Jid,
        range: MessageSortKeyRange,
        end: ArchivePageDirection,
        limit: usize,
    ) -> Result<(Vec<ArchiveStreamEntry>, bool), StoreError> {
        let mut orders = Vec::new();
        self.visit_index(keys, with, range, end, |entry| {
            orders.push(entry.order);
            orders.len() <= limit
        })
        .await?;
        let complete = orders.len() <= limit;
        orders.truncate(limit);
        let (mut found, left) = self.read_by_orders(keys, &orders, PAGE_BYTES).await?;
        // Filter by JID again, because the digests of two correspondents may collide.
        let filter = ArchiveFilter {
            with: Some(with.clone()),
            ..ArchiveFilter::default()
        };
        found.retain(|row| filter.matches(&row.stored.with));
        Ok((found, complete && left == 0))
    }

    /// Builds the script call that reads one page of archived messages in `range`, oldest or newest first. The page is
    /// limited to `limit` messages and to about `PAGE_BYTES`.
    pub(super) fn range_command(
        &self,
        keys: &RedisKeyBuilder,
        range: MessageSortKeyRange,
        end: ArchivePageDirection,
        limit: usize,
    ) -> Cmd {
        let (name, from, to) = range.of_stream(end);
        let mut command = self.dispatcher.scripts.range.call(&[keys.key("rows")]);
        command.arg(name).arg(from).arg(to);
        command.arg(limit).arg(PAGE_BYTES);
        command
    }

    /// Reads the archived messages whose ids have these sort keys, and stops after about `bytes` bytes. Also returns
    /// how many messages were left unread.
    async fn read_by_orders(
        &self,
        keys: &RedisKeyBuilder,
        orders: &[u64],
        bytes: usize,
    ) -> Result<(Vec<ArchiveStreamEntry>, usize), StoreError> {
        if orders.is_empty() {
            return Ok((Vec::new(), 0));
        }
        let mut command = self.dispatcher.scripts.rows.call(&[keys.key("rows")]);
        command.arg(bytes);
        for order in orders {
            command.arg(place::stream_id(*order));
        }
        parse_rows(reply::one(
            self.dispatcher.read(keys, vec![command]).await?,
        )?)
    }

    /// Visits the index entries of the messages in `range` that were exchanged with one JID, oldest
    /// or newest first. Stops when the callback `look` returns false.
    pub(super) async fn visit_index(
        &self,
        keys: &RedisKeyBuilder,
        with: &Jid,
        mut range: MessageSortKeyRange,
        end: ArchivePageDirection,
        mut look: impl FnMut(CorrespondentIndexEntry<'_>) -> bool,
    ) -> Result<(), StoreError> {
        let resource = with.is_full().then(|| place::full_jid_digest(with));
        while !range.is_empty() {
            let (from, to) = range.of_index(&with.bare());
            let mut command = match end {
                ArchivePageDirection::Oldest => cmd("ZRANGEBYLEX"),
                ArchivePageDirection::Newest => cmd("ZREVRANGEBYLEX"),
            };
            command.arg(keys.key("index"));
            match end {
                ArchivePageDirection::Oldest => command.arg(from).arg(to),
                ArchivePageDirection::Newest => command.arg(to).arg(from),
            };
            command.arg("LIMIT").arg(0).arg(INDEX_PAGE_SIZE);
            let entries = reply::list(self.query_index(keys, command).await?)?;
            let full = entries.len() == INDEX_PAGE_SIZE;
            for entry in entries {
                let entry = reply::text(entry)?;
                let entry = CorrespondentIndexEntry::read(&entry)?;
                range = range.beyond(entry.order, end);
                let wanted = resource
                    .as_ref()
                    .is_none_or(|resource| resource == entry.resource);
                if wanted && !look(entry) {
                    return Ok(());
                }
            }
            if !full {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Adds the newest messages to the archive's per-correspondent index, then queries that index.
    ///
    /// The index update does not wait for replicas. That is safe: a failover that loses new index entries also loses
    /// the record of how far indexing got, so those messages are indexed again.
    pub(super) async fn query_index(
        &self,
        keys: &RedisKeyBuilder,
        question: Cmd,
    ) -> Result<Value, StoreError> {
        let names = ["home", "rows", "index"].map(|name| keys.key(name));
        let entering = self.dispatcher.scripts.index.call(&names);
        loop {
            let both = vec![entering.clone(), question.clone()];
            let answers = Box::pin(self.dispatcher.read(keys, both)).await?;
            let [more, answer] = reply::exactly(answers)?;
            if reply::int(&more)? == 0 {
                return Ok(answer);
            }
        }
    }

    /// Reads the archived messages with these ids, in the given order, up to `bytes`.
    pub(super) async fn archive_rows(
        &self,
        account: &BareJid,
        ids: &[StoredMessageId],
        bytes: usize,
    ) -> Result<Vec<Option<MessageRow>>, StoreError> {
        let keys = self.dispatcher.keys(account);
        let orders: Vec<u64> = ids.iter().map(|id| id.order()).collect();
        let (found, left) = self.read_by_orders(&keys, &orders, bytes).await?;
        let rows = self.complete_rows(&keys, found).await?;
        // Compare the whole id, including its random half, so that a client cannot fetch a message by guessing its
        // time.
        let row = |id: &StoredMessageId| rows.iter().find(|row| row.id == *id).cloned();
        Ok(ids
            .iter()
            .take(ids.len().saturating_sub(left))
            .map(row)
            .collect())
    }

    /// For each id, whether that message is in the archive.
    pub(super) async fn are_archived(
        &self,
        keys: &RedisKeyBuilder,
        ids: &[StoredMessageId],
    ) -> Result<Vec<bool>, StoreError> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let at = |id: &StoredMessageId| {
            let only = MessageSortKeyRange {
                from: id.order(),
                to: id.order(),
            };
            only.end_of_stream(keys, ArchivePageDirection::Oldest)
        };
        let answers = self
            .dispatcher
            .read(keys, ids.iter().map(at).collect())
            .await?;
        let are_archived = answers.into_iter().zip(ids).map(|(answer, id)| {
            let found = ArchiveStreamEntry::read(answer)?;
            Ok(found.first().is_some_and(|found| found.id() == *id))
        });
        are_archived.collect()
    }

    /// Completes each archived message with the data that is stored outside the Redis stream: whether the message
    /// awaits delivery, and its replacement payload, if any.
    async fn complete_rows(
        &self,
        keys: &RedisKeyBuilder,
        found: Vec<ArchiveStreamEntry>,
    ) -> Result<Vec<MessageRow>, StoreError> {
        if found.is_empty() {
            return Ok(Vec::new());
        }
        let (mut owed, mut instead) = (cmd("ZMSCORE"), cmd("HMGET"));
        owed.arg(keys.key("owed"));
        instead.arg(keys.key("replaced"));
        for row in &found {
            let id = row.id().to_string();
            owed.arg(&id);
            instead.arg(id);
        }
        let [owed, instead] =
            reply::exactly(self.dispatcher.read(keys, vec![owed, instead]).await?)?;
        let facts = reply::list(owed)?.into_iter().zip(reply::list(instead)?);
        let rows = found
            .into_iter()
            .zip(facts)
            .filter_map(|(row, (owed, instead))| {
                let instead = reply::maybe_bytes(instead);
                let read = |instead| row.stored.row(row.order, true, owed != Value::Nil, instead);
                instead.map(read).transpose()
            });
        rows.collect()
    }

    /// Finds archived messages by the `id` attribute that their sender gave them, newest first.
    pub(super) async fn archive_by_origin(
        &self,
        account: &BareJid,
        with: &BareJid,
        origin: MessageIdDigest,
        limit: usize,
    ) -> Result<Vec<MessageRow>, StoreError> {
        let (keys, everything) = (
            self.dispatcher.keys(account),
            MessageSortKeyRange::of(&ArchiveFilter::default()),
        );
        let (mut orders, mut looked) = (Vec::new(), 0);
        let with = Jid::from(with.clone());
        self.visit_index(
            &keys,
            &with,
            everything,
            ArchivePageDirection::Newest,
            |entry| {
                looked += 1;
                if entry.origin == Some(origin) {
                    orders.push(entry.order);
                }
                orders.len() < limit && looked < MAX_ORIGIN_SCAN
            },
        )
        .await?;
        orders.truncate(limit);
        let mut found = Vec::new();
        while !orders.is_empty() {
            let (some, left) = self.read_by_orders(&keys, &orders, PAGE_BYTES).await?;
            found.extend(some);
            orders.drain(..orders.len().saturating_sub(left).max(1));
        }
        let filter = ArchiveFilter {
            with: Some(with),
            ..ArchiveFilter::default()
        };
        found.retain(|row| filter.matches(&row.stored.with));
        self.complete_rows(&keys, found).await
    }

    /// The ids of the oldest and the newest archived message.
    pub(super) async fn archive_span(
        &self,
        account: &BareJid,
    ) -> Result<Option<ArchiveIdRange>, StoreError> {
        let (keys, everything) = (
            self.dispatcher.keys(account),
            MessageSortKeyRange::of(&ArchiveFilter::default()),
        );
        let ends = [ArchivePageDirection::Oldest, ArchivePageDirection::Newest]
            .map(|end| everything.end_of_stream(&keys, end));
        let [first, last] = reply::exactly(self.dispatcher.read(&keys, ends.into()).await?)?;
        let id = |answer| {
            Ok::<_, StoreError>(
                ArchiveStreamEntry::read(answer)?
                    .first()
                    .map(ArchiveStreamEntry::id),
            )
        };
        let (first, last) = (id(first)?, id(last)?);
        Ok(first
            .zip(last)
            .map(|(first, last)| ArchiveIdRange { first, last }))
    }
}

/// Parses the reply of a Lua script that reads archived messages. Returns the messages, and a lower
/// bound on how many more the script left unread.
pub(super) fn parse_rows(answer: Value) -> Result<(Vec<ArchiveStreamEntry>, usize), StoreError> {
    let [rows, more] = reply::exactly(reply::list(answer)?)?;
    let more = usize::try_from(reply::int(&more)?).unwrap_or(usize::MAX);
    Ok((ArchiveStreamEntry::read(rows)?, more))
}
