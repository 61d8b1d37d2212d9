//! The values through which nodes form a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use rookery_storage::{ClusterBootstrapStore, StoreError};
use tokio_postgres::Row;

use crate::statement::{Statement, bound, column, optional, value};
use crate::store::PostgresStore;

#[async_trait]
impl ClusterBootstrapStore for PostgresStore {
    async fn claim(&self, name: &str, wanted: &str) -> Result<String, StoreError> {
        // The update changes nothing. It makes the statement return a value that another node has just committed.
        let claim = Statement::write(
            "INSERT INTO rookery.claims AS old SELECT $3, $4 FROM rookery.begin_write($1)
            ON CONFLICT (name) DO UPDATE SET value = old.value RETURNING value",
        );
        let claim = claim.with(name.to_owned()).with(wanted.to_owned());
        value(&self.database.run(claim).await?)
    }

    async fn claimed(&self, name: &str) -> Result<Option<String>, StoreError> {
        let read = Statement::lookup("SELECT value FROM rookery.claims WHERE name = $1");
        optional(&self.database.run(read.with(name.to_owned())).await?)
    }

    async fn replace_claim(&self, name: &str, old: &str, new: &str) -> Result<bool, StoreError> {
        let replace = Statement::write(
            "WITH replaced AS (UPDATE rookery.claims SET value = $5 WHERE name = $3 AND value IN ($4, $5) RETURNING 1)
            SELECT EXISTS (SELECT FROM replaced) FROM rookery.begin_write($1)",
        );
        let replace = replace.with(name.to_owned()).with(old.to_owned());
        value(&self.database.run(replace.with(new.to_owned())).await?)
    }

    async fn release_claim(&self, name: &str, value: &str) -> Result<(), StoreError> {
        let release = Statement::write(
            "WITH released AS (DELETE FROM rookery.claims WHERE name = $3 AND value = $4)
            SELECT rookery.begin_write($1)",
        );
        let release = release.with(name.to_owned()).with(value.to_owned());
        self.database.run(release).await.map(drop)
    }

    async fn announce(
        &self,
        name: &str,
        value: &str,
        lifetime: Duration,
    ) -> Result<(), StoreError> {
        let announce = Statement::write(
            "INSERT INTO rookery.announcements
            SELECT $3, $4, now() + $5 * interval '1 millisecond' FROM rookery.begin_write($1)
            ON CONFLICT (name) DO UPDATE SET value = excluded.value, expires = excluded.expires",
        );
        let announce = announce.with(name.to_owned()).with(value.to_owned());
        let announce = announce.with(bound(lifetime.as_millis()));
        self.database.run(announce).await.map(drop)
    }

    async fn announcements(&self) -> Result<BTreeMap<String, String>, StoreError> {
        let read = "SELECT name, value FROM rookery.announcements WHERE expires > now()";
        let rows = self.database.run(Statement::read(read)).await?;
        let entry = |row: &Row| Ok((column(row, 0)?, column(row, 1)?));
        rows.iter().map(entry).collect()
    }
}
