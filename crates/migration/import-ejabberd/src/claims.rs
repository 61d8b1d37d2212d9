//! Decides which source has a module's data. A module that has moved to another database leaves its old rows behind.

use std::collections::{HashMap, HashSet};

use rookery_import_config::{AUTH, Backend, Storage};
use rookery_import_stream::{ReadError, Report};

/// The sources from which rows have been taken.
#[derive(Default)]
pub(crate) struct Claims {
    /// The number of the source, by module, domain and, if the configuration allows several, kind of database.
    taken: HashMap<(&'static str, String, Option<Backend>), usize>,
    /// The last table and domain of the current source, and whether they are in use.
    last: (String, String, bool),
    source: usize,
    /// Whether an earlier source was the same database, named for another host.
    is_repeated: bool,
    /// The hosts that have got the rows of a database without the column `server_host`.
    pub(crate) sole_hosts: HashSet<String>,
}

fn module_of(table: &str) -> Option<&'static str> {
    Some(match table.split('_').next()? {
        "users" | "passwd" => AUTH,
        "archive" => "mod_mam",
        "last" => "mod_last",
        "motd" => "mod_announce",
        "muc" => "mod_muc",
        "privacy" => "mod_privacy",
        "private" => "mod_private",
        "pubsub" => "mod_pubsub",
        "push" => "mod_push",
        "roster" | "rosterusers" | "rostergroups" => "mod_roster",
        "spool" | "offline" => "mod_offline",
        "sr" => "mod_shared_roster",
        "vcard" => "mod_vcard",
        _ => return None,
    })
}

/// Refuses sources that lack a database of the configuration.
pub(crate) fn check_complete(storage: &Storage, given: &[Backend]) -> Result<(), ReadError> {
    if let Some(problem) = storage.problem() {
        return Err(ReadError::Refused(problem));
    }
    match storage.needed.iter().find(|it| !given.contains(it.0)) {
        None => Ok(()),
        Some((backend, modules)) => Err(ReadError::Refused(format!(
            "the data of {} is in another database; also name {}",
            modules.iter().copied().collect::<Vec<_>>().join(", "),
            backend.source()
        ))),
    }
}

impl Claims {
    pub(crate) fn next_source(&mut self, is_repeated: bool) {
        self.source += 1;
        self.is_repeated = is_repeated;
        self.last = Default::default();
    }

    /// Reports the hosts without rows, unless a source shows that they have none.
    pub(crate) fn report_missing(&self, storage: &Storage, sources: usize, report: &mut Report) {
        let from_sql = self.taken.keys().filter(|it| it.2 == Some(Backend::Sql));
        let has_rows: HashSet<_> = from_sql.map(|it| &it.1).collect();
        for (database, hosts) in &storage.sql_databases {
            let what = if hosts.iter().any(|it| self.sole_hosts.contains(it)) {
                format!("hosts that share the {database}; also name it as HOST=SOURCE for each")
            } else if storage.sql_databases.len() > sources
                && !hosts.iter().any(|it| has_rows.contains(it))
            {
                format!("hosts whose data is in the {database}; also name that")
            } else {
                continue;
            };
            for host in hosts.iter().filter(|it| !has_rows.contains(it)) {
                report.lost(&what, 1, host);
            }
        }
    }

    /// Whether ejabberd uses this row of the current source. Reports it otherwise.
    pub(crate) fn admit(
        &mut self,
        storage: Option<&Storage>,
        backend: Backend,
        table: &str,
        owner: &str,
        report: &mut Report,
    ) -> Result<bool, ReadError> {
        // Rows without an owner follow the row that they are joined with.
        let Some(domain) = owner.rsplit('@').next().filter(|it| !it.is_empty()) else {
            return Ok(true);
        };
        if (table, domain) != (&self.last.0, &self.last.1) {
            let is_used = self.claim(storage, backend, table, domain)?;
            self.last = (table.to_owned(), domain.to_owned(), is_used);
        }
        if !self.last.2 && !self.is_repeated {
            let what =
                format!("rows of table {table} in a database that its module no longer uses");
            report.omitted(&what, 1, domain);
        }
        Ok(self.last.2)
    }

    fn claim(
        &mut self,
        storage: Option<&Storage>,
        backend: Backend,
        table: &str,
        domain: &str,
    ) -> Result<bool, ReadError> {
        let Some(module) = module_of(table) else {
            return Ok(true);
        };
        let configured = storage.and_then(|it| it.domains.get(domain));
        if configured.is_some_and(|it| !it.modules.contains(&(module, backend))) {
            return Ok(false);
        }
        let key = (module, domain.to_owned(), configured.map(|_| backend));
        if *self.taken.entry(key).or_insert(self.source) == self.source {
            return Ok(true);
        }
        if self.is_repeated {
            return Ok(false);
        }
        let remedy = match (storage, configured) {
            (None, _) => "add --ejabberd-config, which tells the current one",
            (Some(_), None) => "add that domain to the file of --ejabberd-config",
            (Some(_), Some(_)) => "name only the current one",
        };
        Err(ReadError::Refused(format!(
            "two sources have data of {module} for {domain}; {remedy}"
        )))
    }
}
