//! Reads an entity's credentials and its records of one kind, from one snapshot.

use rookery_stanza::BareJid;
use rookery_storage::{AccountRecord, StoreError};

use crate::batcher::{BatchRequest, with_entities};
use crate::records::{read_state, record};
use crate::statement::{Statement, array, column};
use crate::store::PostgresStore;

/// A request to `rookery.look_up_entities`.
pub(crate) struct LookupRequest {
    entity: BareJid,
    kind: Option<&'static str>,
    name: Option<Vec<u8>>,
}

/// The result of a lookup. The default stands for an entity that does not exist.
#[derive(Default)]
pub(crate) struct LookupResult {
    pub(crate) credentials: Option<Vec<u8>>,
    /// Sorted by name.
    pub(crate) records: Vec<AccountRecord>,
}

impl BatchRequest for LookupRequest {
    fn entity(&self) -> &BareJid {
        &self.entity
    }

    fn statement(batch: &[&Self]) -> Statement {
        let statement =
            Statement::lookup("SELECT * FROM rookery.look_up_entities($1, $2, $3, $4)").frequent();
        with_entities(statement, batch)
            .with_each(batch, |it| it.kind.map(str::to_owned))
            .with_each(batch, |it| it.name.clone())
    }
}

impl PostgresStore {
    /// Reads no records without a `kind`, and only one with a `name`.
    pub(crate) async fn look_up(
        &self,
        entity: &BareJid,
        kind: Option<&'static str>,
        name: Option<&str>,
    ) -> Result<LookupResult, StoreError> {
        if self.database.readers.is_read_only() {
            return self.look_up_in_any_schema(entity, kind, name).await;
        }
        let request = LookupRequest {
            entity: entity.clone(),
            kind,
            name: name.map(Vec::from),
        };
        let row = self.lookups.run(request).await?;
        let contents = array(&row, 1)?.into_iter().zip(array(&row, 2)?);
        let records = contents.map(|(name, value)| record(kind.unwrap_or_default(), name, value));
        let mut records = records.collect::<Result<Vec<_>, _>>()?;
        records.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(LookupResult {
            credentials: column(&row, 0)?,
            records,
        })
    }

    async fn look_up_in_any_schema(
        &self,
        entity: &BareJid,
        kind: Option<&'static str>,
        name: Option<&str>,
    ) -> Result<LookupResult, StoreError> {
        let Some(row) = self.read_entity(entity, kind.as_slice()).await? else {
            return Ok(LookupResult::default());
        };
        let mut records = read_state(&row)?.data;
        records.retain(|it| name.is_none_or(|name| it.name == name));
        Ok(LookupResult {
            credentials: column(&row, 1)?,
            records,
        })
    }
}
