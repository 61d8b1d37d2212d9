//! Opens an entity in one round trip: fences its earlier homes, and reads its log's tail, its roster and its records.

use rookery_stanza::BareJid;
use rookery_storage::{
    AccountRecordStore, AccountStore, OpenForWritingResult, StoreError, WriteFencingToken,
};

use crate::batcher::{BatchRequest, offsets, with_entities};
use crate::log::read_tail;
use crate::records::read_state;
use crate::statement::{Statement, column, unsigned};
use crate::store::PostgresStore;

/// A request to `rookery.open_entities`.
pub(crate) struct OpenRequest {
    entity: BareJid,
    /// Without one, the request only reads.
    epoch: Option<u64>,
    kinds: Vec<&'static str>,
}

impl BatchRequest for OpenRequest {
    fn entity(&self) -> &BareJid {
        &self.entity
    }

    fn statement(batch: &[&Self]) -> Statement {
        let statement = if batch.iter().any(|it| it.epoch.is_some()) {
            Statement::write(
                "SELECT opened.* FROM rookery.begin_write($1) LEFT JOIN rookery.open_entities($3, $4, $5, $6, $7) AS opened ON true",
            )
        } else {
            Statement::lookup("SELECT * FROM rookery.open_entities($1, $2, $3, $4, $5)")
        };
        let kinds = batch.iter().flat_map(|it| &it.kinds);
        with_entities(statement.frequent(), batch)
            .with_each(batch, |it| it.epoch.map(u64::cast_signed))
            .with(offsets(batch.iter().map(|it| it.kinds.len())))
            .with(kinds.map(ToString::to_string).collect::<Vec<_>>())
    }
}

impl PostgresStore {
    pub(crate) async fn open_entity(
        &self,
        entity: &BareJid,
        fence: WriteFencingToken,
        kinds: &[&'static str],
    ) -> Result<OpenForWritingResult, StoreError> {
        // While writes are refused, stanzas to made-up addresses must not fill the queue.
        if self.health().is_err() && !self.account_exists(entity).await? {
            return Ok(OpenForWritingResult::Missing);
        }
        let request = OpenRequest {
            entity: entity.clone(),
            epoch: fence.epoch(),
            kinds: kinds.to_vec(),
        };
        let batcher = match request.epoch {
            Some(_) => &self.fenced_opens,
            None => &self.unfenced_opens,
        };
        let row = batcher.run(request).await?;
        let state = match column(&row, 15)? {
            "found" => Some(read_state(&row)?),
            "unread" => self.load_account(entity, kinds).await?,
            "fenced" => {
                let epoch = unsigned(&row, 11)?;
                return Ok(OpenForWritingResult::Fenced { epoch });
            }
            _ => None,
        };
        Ok(match state {
            Some(state) => OpenForWritingResult::Found(state, read_tail(&row, 12)?),
            None => OpenForWritingResult::Missing,
        })
    }
}
