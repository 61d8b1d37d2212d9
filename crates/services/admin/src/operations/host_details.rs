//! Lists hosts, and shows the details of one.

use super::prelude::*;
use crate::hosts::{HostQuota, HostState};
use crate::values::DomainName;

/// Number of accounts or rooms that are counted in one read.
const COUNT_PAGE: usize = 5000;

/// List the served hosts.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ListHosts {
    /// Only this host.
    pub host: Option<String>,
}

/// The served hosts.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Hosts {
    /// The hosts' domain names, in order.
    pub hosts: Vec<String>,
}

impl Operation for ListHosts {
    type Answer = Hosts;
    const SPEC: OperationSpec = OperationSpec::read("list_hosts", "hosts", EVERYONE)
        .host_field("host")
        .command("host", "list");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Hosts> {
        let hosts = match self.host {
            Some(host) => vec![cx.host(&host)?.to_string()],
            None => cx.hosts.to_vec(),
        };
        Ok(Hosts { hosts })
    }
}

/// Find hosts by a part of their name, and show when their certificates expire.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SearchHosts {
    /// A part of the name.
    query: Option<String>,
    /// Only this host.
    host: Option<DomainName>,
    /// Start after this host.
    after: Option<String>,
    /// The maximum number of hosts.
    #[serde(default)]
    limit: PageLimit,
}

/// A page of hosts, ordered by name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct FoundHosts {
    hosts: Vec<FoundHost>,
    /// The value of `after` for the next page; absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
}

/// A host. The details of its certificate are null if no server runs.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct FoundHost {
    host: String,
    state: HostState,
    certificate_expires: Option<Timestamp>,
    /// False if the certificate has expired, lacks its issuer, or does not name the host.
    certificate_usable: Option<bool>,
}

impl Operation for SearchHosts {
    type Answer = FoundHosts;
    const SPEC: OperationSpec = OperationSpec::read("search_hosts", "found_hosts", EVERYONE)
        .host_field("host")
        .command("host", "search");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<FoundHosts> {
        let (control, all) = (cx.host_control()?, cx.hosts.snapshot());
        let query = self.query.unwrap_or_default().to_lowercase();
        // Hosts are kept in Unicode, but may be searched for in Punycode.
        let decoded = DomainName::try_from(query.clone())
            .ok()
            .filter(|_| query.contains("xn--"));
        let query = decoded.map_or(query, |it| it.0);
        let wanted = all.iter().filter(|name| {
            Some(*name) > self.after.as_ref()
                && name.contains(&query)
                && self.host.as_ref().is_none_or(|it| it.0 == **name)
        });
        let describe = |host: &String| {
            let certificate = control.certificate(host);
            FoundHost {
                host: host.clone(),
                state: control.policy(host).state(),
                certificate_expires: certificate.as_ref().map(|it| Timestamp(it.expires)),
                certificate_usable: certificate.map(|it| it.problems.is_empty()),
            }
        };
        let mut hosts = wanted.take(self.limit.count() + 1).map(describe).collect();
        let next = cut_page(&mut hosts, self.limit.count(), |it| it.host.clone());
        Ok(FoundHosts { hosts, next })
    }
}

/// Show a host's state, quotas, options, services and certificate.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ShowHost {
    /// The host's domain.
    host: DomainName,
}

/// The details of a host. Those of its certificate are empty if no server runs.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct HostDetails {
    host: String,
    /// Where the host is defined: `file` or `store`.
    source: String,
    state: HostState,
    max_accounts: Option<u64>,
    max_rooms: Option<u64>,
    max_upload_bytes: Option<u64>,
    /// The URL of the host's own webhook. Only the role `admin` for the whole server sees it.
    webhook_url: Option<String>,
    webhook_events: Vec<String>,
    webhook_bodies: bool,
    /// Shown like `webhook_url`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    webhook_requests_url: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    webhook_namespaces: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    webhook_commands: Vec<String>,
    /// The SCRAM mechanisms that an import or `set_host_scram` has turned off.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    withheld_scram: Vec<String>,
    services: Vec<String>,
    certificate_expires: Option<Timestamp>,
    certificate_names: Vec<String>,
    /// Why clients refuse the certificate.
    certificate_problems: Vec<String>,
    options: Vec<HostOption>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
struct HostOption {
    option: String,
    value: String,
}

impl Operation for ShowHost {
    type Answer = HostDetails;
    const SPEC: OperationSpec = OperationSpec::read("show_host", "host", VIEWERS)
        .host_field("host")
        .command("host", "show");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostDetails> {
        let (control, host) = (cx.host_control()?, self.host.0);
        let (mut settings, certificate) = (control.settings(&host)?, control.certificate(&host));
        let certificate_expires = certificate.as_ref().map(|it| Timestamp(it.expires));
        let mut certificate = certificate.unwrap_or_default();
        if cx.caller.host.is_some() {
            // A shared certificate names other hosts, and its problems quote those names.
            certificate.names.retain(|it| cx.check_host(it).is_ok());
            settings.services.retain(|it| cx.check_host(it).is_ok());
            if !certificate.problems.is_empty() {
                certificate.problems =
                    vec!["the certificate is not valid for this host".to_owned()];
            }
        }
        let withheld = cx.accounts.host_records(&host).withheld_scram().await?;
        let policy = control.policy(&host);
        let (quota, webhook) = (
            |it| policy.quotas.get(&it).copied(),
            policy.webhook.as_ref(),
        );
        let is_provider = cx.caller.host.is_none() && cx.caller.role == AdminRole::Admin;
        Ok(HostDetails {
            host,
            state: policy.state(),
            max_accounts: quota(HostQuota::Accounts),
            max_rooms: quota(HostQuota::Rooms),
            max_upload_bytes: quota(HostQuota::UploadBytes),
            webhook_url: webhook.filter(|_| is_provider).map(|it| it.url.0.clone()),
            webhook_events: webhook.map(|it| it.events.clone()).unwrap_or_default(),
            webhook_bodies: webhook.is_some_and(|it| it.bodies),
            webhook_requests_url: webhook
                .filter(|_| is_provider)
                .and_then(|it| Some(it.requests_url.clone()?.0)),
            webhook_namespaces: webhook.map(|it| it.namespaces.clone()).unwrap_or_default(),
            webhook_commands: webhook.map(|it| it.commands.clone()).unwrap_or_default(),
            source: if settings.is_stored { "store" } else { "file" }.to_owned(),
            withheld_scram: withheld.names().map(str::to_owned).collect(),
            services: settings.services,
            certificate_expires,
            certificate_names: certificate.names,
            certificate_problems: certificate.problems,
            options: settings
                .options
                .into_iter()
                .map(|(option, value)| HostOption { option, value })
                .collect(),
        })
    }
}

/// Count a host's accounts and rooms.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ShowHostUsage {
    /// The host's domain.
    host: DomainName,
    /// Also sum the sizes of its uploaded files, which lists the files of each account.
    #[serde(default)]
    uploads: bool,
}

/// The resources that count against a host's quotas.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct HostUsage {
    accounts: usize,
    rooms: usize,
    /// Absent without `uploads`, or if uploads are off.
    #[serde(skip_serializing_if = "Option::is_none")]
    upload_bytes: Option<u64>,
}

impl Operation for ShowHostUsage {
    type Answer = HostUsage;
    const SPEC: OperationSpec = OperationSpec::read("show_host_usage", "host_usage", VIEWERS)
        .host_field("host")
        .command("host", "usage");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<HostUsage> {
        let host = cx.host(&self.host.0)?;
        let host = host.as_str();
        Ok(HostUsage {
            accounts: count(cx, host).await?,
            rooms: match super::host_remains::room_domain(cx, host)? {
                Some(domain) => count(cx, &domain).await?,
                None => 0,
            },
            upload_bytes: match cx.files.as_ref().filter(|_| self.uploads) {
                Some(files) => Some(files.host_bytes(&*cx.data.store, host).await?),
                None => None,
            },
        })
    }
}

/// Counts the accounts or rooms of a domain.
async fn count(cx: &OperationContext<'_>, domain: &str) -> AdminResult<usize> {
    let (mut total, mut after) = (0, None);
    loop {
        let page = cx
            .accounts
            .list(domain, after.as_deref(), COUNT_PAGE)
            .await?;
        total += page.len();
        if page.len() < COUNT_PAGE {
            return Ok(total);
        }
        after = page.last().and_then(|it| it.local().map(str::to_owned));
    }
}
