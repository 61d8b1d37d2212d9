//! Compares a server's settings and standbys with the configured durability.

use rookery_storage::StoreError;
use tokio_postgres::Row;

use crate::config::PostgresDurability;
use crate::statement::column;

/// Reads [`ServerState`]. A role without `pg_monitor` sees that a standby is connected, but not its `sync_state`.
pub(crate) const SERVER_STATE: &str = "
    SELECT current_setting('server_version_num')::integer,
        current_setting('transaction_read_only')::boolean,
        current_setting('server_encoding'),
        current_setting('fsync')::boolean,
        current_setting('synchronous_commit'),
        current_setting('synchronous_standby_names') <> '',
        EXISTS (SELECT FROM pg_stat_get_wal_senders() WHERE coalesce(sync_state, 'sync') IN ('sync', 'quorum')),
        current_setting('default_transaction_isolation') = 'read committed',
        pg_has_role('pg_read_all_stats', 'USAGE'),
        'public' = ANY (current_schemas(false)) AND (
            SELECT has_schema_privilege('public', oid, 'CREATE') FROM pg_namespace WHERE nspname = 'public'),
        (SELECT count(*) FROM pg_stat_get_activity(NULL) WHERE datid IS NOT NULL AND usesysid IS NOT NULL),
        current_setting('max_connections')::bigint - current_setting('superuser_reserved_connections')::bigint
            - coalesce(current_setting('reserved_connections', true)::bigint, 0)";

/// The state of a PostgreSQL server, as read by a health check.
#[derive(Clone, Debug)]
pub(crate) struct ServerState {
    version: i32,
    pub(crate) is_read_only: bool,
    encoding: String,
    syncs_to_disk: bool,
    synchronous_commit: String,
    names_standbys: bool,
    has_standby: bool,
    pub(crate) reads_committed: bool,
    /// Whether the role sees what each standby has received.
    sees_positions: bool,
    /// Whether every role may create functions that this session would find. Happens only behind a pooler.
    has_open_search_path: bool,
    /// The connections of all clients, and how many the server grants to ordinary roles.
    pub(crate) connections: i64,
    pub(crate) connection_limit: i64,
}

impl ServerState {
    pub(crate) fn from_row(row: &Row) -> Result<Self, StoreError> {
        Ok(Self {
            version: column(row, 0)?,
            is_read_only: column(row, 1)?,
            encoding: column(row, 2)?,
            syncs_to_disk: column(row, 3)?,
            synchronous_commit: column(row, 4)?,
            names_standbys: column(row, 5)?,
            has_standby: column(row, 6)?,
            reads_committed: column(row, 7)?,
            sees_positions: column(row, 8)?,
            has_open_search_path: column(row, 9)?,
            connections: column(row, 10)?,
            connection_limit: column(row, 11)?,
        })
    }

    /// Whether four fifths of the server's connections are taken.
    pub(crate) fn is_crowded(&self) -> bool {
        self.connections * 5 >= self.connection_limit * 4
    }

    /// The setting or missing right that makes writes to this primary unsafe, and what to do. Only an operator ends that.
    pub(crate) fn unsafe_setting(&self, durability: PostgresDurability) -> Option<&'static str> {
        Some(if self.version < 140_000 {
            "PostgreSQL 14 or later is required"
        } else if !matches!(self.encoding.as_str(), "UTF8" | "SQL_ASCII") {
            "the database's encoding is not UTF8; create the database with ENCODING 'UTF8'"
        } else if !self.syncs_to_disk && durability != PostgresDurability::Service {
            "fsync is off, so a power loss would lose acknowledged messages; turn it on, or set \
             store.postgres.durability = \"service\" if a managed service keeps the write-ahead log elsewhere, as Neon does"
        } else if durability == PostgresDurability::Failover
            && self.names_standbys
            && !self.sees_positions
        {
            "the role cannot see what the standbys have received, so a failover could lose acknowledged messages; \
             run GRANT pg_monitor TO the role, or set store.postgres.durability = \"service\" to trust the server"
        } else if self.has_open_search_path {
            "every role may create functions in the schema public, and behind a pooler these could run with \
             Rookery's rights; run REVOKE CREATE ON SCHEMA public FROM PUBLIC"
        } else {
            return None;
        })
    }

    /// Why the node must not be ready with this primary, and what to do.
    pub(crate) fn fault(&self, durability: PostgresDurability) -> Option<&'static str> {
        let needs_standby = durability == PostgresDurability::Failover;
        Some(if let Some(setting) = self.unsafe_setting(durability) {
            setting
        } else if needs_standby && !self.names_standbys {
            "synchronous_standby_names is empty, so a failover would lose acknowledged messages; \
             configure a synchronous standby, or set store.postgres.durability = \"restart\""
        } else if needs_standby && !self.has_standby {
            "no synchronous standby is connected, so writes are refused; start the standby, and check that \
             synchronous_standby_names names it"
        } else {
            return None;
        })
    }

    /// Warnings for the operator about a usable primary.
    pub(crate) fn warnings(&self, durability: PostgresDurability) -> Vec<String> {
        let (mode, mut warnings) = (self.synchronous_commit.as_str(), Vec::new());
        let is_too_weak = match durability {
            PostgresDurability::Failover | PostgresDurability::Service => {
                !matches!(mode, "on" | "remote_apply")
            }
            PostgresDurability::Restart => mode == "off",
        };
        if is_too_weak {
            warnings.push(format!(
                "synchronous_commit is {mode}, which is too weak for store.postgres.durability; \
                 Rookery raises it for its own transactions"
            ));
        }
        if !self.reads_committed {
            let warning = "default_transaction_isolation is not 'read committed'; Rookery sets it for its own sessions";
            warnings.push(warning.to_owned());
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use PostgresDurability::{Failover, Restart, Service};

    fn state(change: fn(&mut ServerState)) -> ServerState {
        let mut state = ServerState {
            version: 140_000,
            is_read_only: false,
            encoding: "UTF8".to_owned(),
            syncs_to_disk: true,
            synchronous_commit: "on".to_owned(),
            names_standbys: true,
            has_standby: true,
            reads_committed: true,
            sees_positions: true,
            has_open_search_path: false,
            connections: 3,
            connection_limit: 97,
        };
        change(&mut state);
        state
    }

    #[test]
    fn each_durability_is_refused_where_the_server_cannot_provide_it() {
        for (state, expected) in [
            (state(|_| {}), [false, false, false]),
            (state(|it| it.version = 130_020), [true, true, true]),
            (
                state(|it| it.encoding = "LATIN1".to_owned()),
                [true, true, true],
            ),
            (state(|it| it.syncs_to_disk = false), [true, true, false]),
            (state(|it| it.names_standbys = false), [true, false, false]),
            (state(|it| it.has_standby = false), [true, false, false]),
            (state(|it| it.sees_positions = false), [true, false, false]),
            (state(|it| it.has_open_search_path = true), [true; 3]),
        ] {
            let faults = [Failover, Restart, Service].map(|it| state.fault(it).is_some());
            assert_eq!(faults, expected, "{state:?}");
        }
    }

    #[test]
    fn each_durability_warns_of_what_weakens_it() {
        for (state, expected) in [
            (state(|_| {}), [0, 0, 0]),
            (
                state(|it| it.synchronous_commit = "remote_write".to_owned()),
                [1, 0, 1],
            ),
        ] {
            let warnings = [Failover, Restart, Service].map(|it| state.warnings(it).len());
            assert_eq!(warnings, expected, "{state:?}");
        }
    }
}
