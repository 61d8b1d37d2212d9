//! Connections to LDAP servers, with failover. Users bind on other connections than those that search.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ldap3::adapters::{Adapter, PagedResults};
use ldap3::{
    Ldap, LdapConnAsync, LdapConnSettings, LdapError, LdapResult, Scope, SearchEntry, SearchOptions,
};
use parking_lot::Mutex;
use rookery_auth::directory::Steps;
use rookery_auth::groups::MAX_MEMBERSHIPS;
use rookery_tls::ServerNameCheck;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use zeroize::Zeroizing;

use super::entry::Entry;
use crate::config::{DirectoryConfig, DirectoryConfigError, invalid};
use crate::files;
use crate::source::{Answer, clean, failure};

/// Servers and firewalls drop idle connections, some silently.
const MAX_CONNECTION_AGE: Duration = Duration::from_secs(120);
const PAGE_ENTRIES: i32 = 500;
/// The result code of a search that was cut off (RFC 4511 §4.1.9).
const SIZE_LIMIT_EXCEEDED: u32 = 4;
/// The result code of a bind with a wrong password.
pub(super) const INVALID_CREDENTIALS: u32 = 49;
/// The result codes of a bind that concern the user, and not the server.
const REFUSED_BIND: [u32; 5] = [19, 48, INVALID_CREDENTIALS, 50, 53];

pub(super) struct Pool {
    servers: Vec<String>,
    /// The index of the server that has last answered.
    preferred: AtomicUsize,
    settings: LdapConnSettings,
    service_account: Option<(String, Zeroizing<String>)>,
    timeout: Duration,
    for_searches: Mutex<Vec<Connection>>,
    for_binds: Mutex<Vec<Connection>>,
}

struct Connection {
    ldap: Ldap,
    server: usize,
    opened: Instant,
    _driver: JoinSet<Result<(), LdapError>>,
}

pub(super) struct Search<'a> {
    pub(super) base: &'a str,
    pub(super) filter: &'a str,
    pub(super) attributes: &'a [String],
    pub(super) extent: Extent,
}

/// Which entries a search returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// The base itself.
    Base,
    /// Any one match.
    Any,
    /// All matches, which are expected to be few.
    Few,
    /// All matches, in pages.
    Many,
}

enum Request<'a> {
    Search(Search<'a>),
    Bind { dn: &'a str, password: &'a str },
}

type Reply = (Vec<Entry>, LdapResult);

impl Pool {
    pub(super) fn new(directory: &DirectoryConfig) -> Result<Self, DirectoryConfigError> {
        let config = &directory.ldap;
        let mut settings = LdapConnSettings::new().set_starttls(config.starttls);
        if config.starttls || !config.servers.iter().all(|it| it.starts_with("ldap:")) {
            let tls = rookery_tls::libpq_client_config(
                directory.ca.as_deref(),
                None,
                ServerNameCheck::Required,
            );
            settings = settings.set_config(Arc::new(
                tls.map_err(|error| invalid("ca", format!("cannot be used: {error}")))?,
            ));
        }
        let password = config
            .password_file
            .as_ref()
            .map(|it| files::read_text("ldap.password_file", it))
            .transpose()?;
        Ok(Self {
            servers: config.servers.clone(),
            preferred: AtomicUsize::new(0),
            settings,
            service_account: config.bind_dn.clone().zip(password),
            timeout: directory.timeout(),
            for_searches: Mutex::default(),
            for_binds: Mutex::default(),
        })
    }

    /// Searches, and skips referrals. An incomplete result is an error.
    pub(super) async fn search(&self, search: Search<'_>, steps: &Steps) -> Answer<Vec<Entry>> {
        let Search { base, filter, .. } = search;
        let (entries, _) = self.run(&Request::Search(search), steps).await?;
        steps.add(
            "search",
            format_args!("{filter} in {base}: {} found", entries.len()),
        );
        Ok(entries)
    }

    /// Binds as a user. The result is a success or a refusal of that user.
    pub(super) async fn bind(&self, dn: &str, password: &str, steps: &Steps) -> Answer<LdapResult> {
        Ok(self.run(&Request::Bind { dn, password }, steps).await?.1)
    }

    async fn run(&self, request: &Request<'_>, steps: &Steps) -> Answer<Reply> {
        let (first, mut errors) = (self.preferred.load(Ordering::Relaxed), Vec::new());
        for (server, url) in self
            .servers
            .iter()
            .enumerate()
            .cycle()
            .skip(first)
            .take(self.servers.len())
        {
            match self.run_on(server, url, request).await {
                Ok(reply) => {
                    self.preferred.store(server, Ordering::Relaxed);
                    return Ok(reply);
                }
                Err(error) => {
                    let error = format!("{url}: {error}");
                    steps.add("server", &error);
                    errors.push(error);
                }
            }
        }
        Err(failure(errors.join("; ")))
    }

    async fn run_on(
        &self,
        server: usize,
        url: &str,
        request: &Request<'_>,
    ) -> Result<Reply, String> {
        let (idle, account) = match request {
            Request::Search(_) => (&self.for_searches, self.service_account.as_ref()),
            Request::Bind { .. } => (&self.for_binds, None),
        };
        let mut pooled = {
            let mut idle = idle.lock();
            idle.retain(|it| it.server == server && it.opened.elapsed() < MAX_CONNECTION_AGE);
            idle.pop()
        };
        loop {
            let is_reused = pooled.is_some();
            let mut connection = match pooled.take() {
                Some(connection) => connection,
                None => timeout(self.timeout, self.connect(server, url, account))
                    .await
                    .map_err(|_| "timeout while connecting")??,
            };
            match self.send(&mut connection.ldap, request).await {
                Ok(reply) => {
                    check_result(request, &reply)?;
                    idle.lock().push(connection);
                    return Ok(reply);
                }
                // The server may have closed the connection while it was idle.
                Err(error) if is_reused && !matches!(error, LdapError::Timeout { .. }) => {}
                Err(error) => {
                    idle.lock().retain(|it| it.server != server);
                    return Err(clean(&error.to_string()));
                }
            }
        }
    }

    async fn connect(
        &self,
        server: usize,
        url: &str,
        account: Option<&(String, Zeroizing<String>)>,
    ) -> Result<Connection, String> {
        let connected = Box::pin(LdapConnAsync::with_settings(self.settings.clone(), url)).await;
        let (connection, mut ldap) = connected.map_err(|error| match error {
            LdapError::LdapResult { result } => {
                format!("STARTTLS is refused: {}", describe(&result))
            }
            other if other.to_string().contains("certificate") => format!(
                "{other}; the directory's `ca` must have signed a certificate for this name"
            ),
            other => other.to_string(),
        })?;
        let mut driver = JoinSet::new();
        driver.spawn(connection.drive());
        if let Some((dn, password)) = account {
            let result = ldap
                .simple_bind(dn, password)
                .await
                .map_err(|error| error.to_string())?;
            if result.rc != 0 {
                return Err(format!(
                    "the service account {dn} cannot bind: {}",
                    describe(&result)
                ));
            }
        }
        Ok(Connection {
            ldap,
            server,
            opened: Instant::now(),
            _driver: driver,
        })
    }

    async fn send(&self, ldap: &mut Ldap, request: &Request<'_>) -> Result<Reply, LdapError> {
        ldap.with_timeout(self.timeout);
        let search = match request {
            Request::Bind { dn, password } => {
                return Ok((Vec::new(), ldap.simple_bind(dn, password).await?));
            }
            Request::Search(search) => search,
        };
        let (mut adapters, mut scope) = (Vec::<Box<dyn Adapter<'_, _, _>>>::new(), Scope::Subtree);
        match search.extent {
            Extent::Base => scope = Scope::Base,
            Extent::Any => {
                ldap.with_search_options(SearchOptions::new().sizelimit(1));
            }
            Extent::Few => {}
            Extent::Many => adapters.push(Box::new(PagedResults::new(PAGE_ENTRIES))),
        }
        let mut stream = ldap
            .streaming_search_with(
                adapters,
                search.base,
                scope,
                search.filter,
                search.attributes.to_vec(),
            )
            .await?;
        let mut entries = Vec::new();
        while let Some(entry) = stream.next().await? {
            if entries.len() >= MAX_MEMBERSHIPS {
                return Err(std::io::Error::other("too many entries").into());
            }
            if !entry.is_ref() && !entry.is_intermediate() {
                entries.push(SearchEntry::construct(entry).into());
            }
        }
        Ok((entries, stream.finish().await))
    }
}

fn check_result(request: &Request<'_>, (_, result): &Reply) -> Result<(), String> {
    match (request, result.rc) {
        (_, 0)
        | (
            Request::Search(Search {
                extent: Extent::Any,
                ..
            }),
            SIZE_LIMIT_EXCEEDED,
        ) => Ok(()),
        (Request::Search(_), SIZE_LIMIT_EXCEEDED) => Err(
            "the result is cut off; raise the server's size limit for the service account"
                .to_owned(),
        ),
        (Request::Search(search), _) => Err(format!(
            "the search in {} fails: {}",
            search.base,
            describe(result)
        )),
        (Request::Bind { .. }, code) if REFUSED_BIND.contains(&code) => Ok(()),
        (Request::Bind { .. }, _) => Err(format!("a user's bind fails: {}", describe(result))),
    }
}

pub(super) fn describe(result: &LdapResult) -> String {
    clean(
        &result
            .to_string()
            .replace(r#", dn: """#, "")
            .replace(r#", text: """#, ""),
    )
}
