//! The store that the nodes of a test cluster share.

use std::io;
use std::net::IpAddr;
use std::path::Path;

use crate::cluster::variable;
use crate::{Postgres, Redis};

/// The environment variable that selects the store: `postgres`, which is the default, or `redis`.
const STORE: &str = "TEST_STORE";

/// A running store for a cluster.
#[derive(Debug)]
pub enum SharedStore {
    /// A single Redis.
    Redis(Redis),
    /// A single PostgreSQL.
    Postgres(Postgres),
    /// A PostgreSQL primary and its synchronous standby.
    ReplicatedPostgres(Postgres, Postgres),
}

impl SharedStore {
    /// Starts the store that `TEST_STORE` selects, on a free port of this address.
    pub(crate) fn start_at(address: IpAddr) -> io::Result<Self> {
        match variable(STORE).as_deref() {
            Some("redis") => Redis::start_at(address).map(Self::Redis),
            None | Some("postgres") => Postgres::start_at(address).map(Self::Postgres),
            Some(_) => Err(io::Error::other("TEST_STORE must be redis or postgres")),
        }
    }

    /// Starts a PostgreSQL primary with a synchronous standby.
    pub fn replicated_postgres() -> io::Result<Self> {
        let primary = Postgres::start()?;
        let standby = primary.add_synchronous_standby()?;
        Ok(Self::ReplicatedPostgres(primary, standby))
    }

    /// A temporary directory that is removed with the store.
    pub(crate) fn directory(&self) -> &Path {
        match self {
            Self::Redis(redis) => redis.directory(),
            Self::Postgres(primary) | Self::ReplicatedPostgres(primary, _) => primary.directory(),
        }
    }

    /// The TOML that makes Rookery use this store.
    pub(crate) fn configuration(&self) -> String {
        match self {
            Self::Redis(redis) => redis.configuration(),
            Self::Postgres(server) => server.configuration(),
            Self::ReplicatedPostgres(primary, standby) => format!(
                "\n[store]\nkind = \"postgres\"\n[store.postgres]\nurl = \"postgresql://rookery@{},{}/rookery\"\n",
                primary.address, standby.address
            ),
        }
    }
}
