//! The hosts (virtual domains) that the server serves, as features see them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rookery_abuse::{AbusePolicy, SpamLists};
use rookery_stanza::{BareJid, Jid};

use crate::privileges::ComponentPrivileges;

/// The purpose of a host's contact address (XEP-0157).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContactAddressKind {
    /// Reports of abuse.
    Abuse,
    /// The server's administrators.
    Admin,
    /// Feedback from customers.
    Feedback,
    /// Sales and marketing.
    Sales,
    /// Reports of security problems.
    Security,
    /// Information about the status of the service.
    Status,
    /// Help for users.
    Support,
}

/// The contact addresses of a host (XEP-0157).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostContactAddresses {
    /// URIs by purpose.
    pub addresses: BTreeMap<ContactAddressKind, Vec<String>>,
}

/// A host's settings for HTTP file upload (XEP-0363).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostUploadSettings {
    /// The maximum size of a file.
    pub max_file_bytes: u64,
    /// The public URL of the HTTP listener, which is the prefix of all file URLs.
    pub url: String,
}

/// A virtual host and its settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VirtualHost {
    /// The host's JID, which consists of only the domain.
    pub jid: BareJid,
    /// The contact addresses of the host's operator (XEP-0157).
    pub contacts: HostContactAddresses,
    /// Whether anonymous login is allowed (RFC 4505).
    pub anonymous: bool,
    /// Whether anonymous logins may send stanzas to other servers (XEP-0175).
    pub anonymous_federation: bool,
    /// Whether in-band registration is open (XEP-0077).
    pub registration: bool,
    /// Whether users may register with an invitation from an account of this host (XEP-0445).
    pub invitations: bool,
    /// The public URL of the HTTP listener, without a trailing slash.
    pub http_url: Option<String>,
    /// Whether the host's users can search for each other by vCard fields (XEP-0055).
    pub user_search: bool,
    /// Whether the messages of the host's accounts are archived (XEP-0313).
    pub archive: bool,
    /// Whether the host's accounts can search the text of their archives (XEP-0431).
    pub archive_search: bool,
    /// Whether the host's accounts may have privacy lists (XEP-0016).
    pub privacy_lists: bool,
    /// URIs of outage status documents (XEP-0455).
    pub outages: Vec<String>,
    /// The host's file upload settings, if uploads are enabled.
    pub uploads: Option<HostUploadSettings>,
    /// The component domains that the host lists in service discovery (XEP-0030 §4): see [`VirtualHosts::with_components`].
    pub components: Vec<String>,
    /// The privileges that components have over the host's accounts, by component domain (XEP-0356).
    pub privileged: BTreeMap<String, ComponentPrivileges>,
    /// Whether the host is suspended or being erased.
    pub is_suspended: bool,
    /// Whether clients can log in with tokens that the provider's backend has created.
    pub login_tokens: bool,
    /// Whether the users come from a directory, so that a name may be in use before it has an account.
    pub has_directory: bool,
    /// The localparts of the accounts that do not come from the directory.
    pub local_accounts: Vec<String>,
    /// The vCard fields that are filled from tokens, such as `FN`; `None` if the directory takes no tokens.
    pub token_fields: Option<Vec<&'static str>>,
    /// The host's defences against spam.
    pub abuse: Arc<AbusePolicy>,
}

/// All virtual hosts of the server, and the domains of its components. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct VirtualHosts {
    by_name: Arc<BTreeMap<String, Arc<VirtualHost>>>,
    components: Arc<BTreeSet<String>>,
    /// Remote domains that are served through a gateway, such as the SIP gateway. They are
    /// reachable even if federation is off.
    gateway_domains: Arc<BTreeSet<String>>,
    /// Whether federation is on, so that all unknown domains are remote.
    federation_enabled: bool,
    /// The defences of the domains that are below no host.
    abuse: Arc<AbusePolicy>,
    spam_lists: SpamLists,
}

// === impl VirtualHost ===

impl VirtualHost {
    /// Creates a host with all optional features off.
    pub fn new(jid: BareJid) -> Self {
        Self {
            jid,
            contacts: HostContactAddresses::default(),
            anonymous: false,
            anonymous_federation: false,
            registration: false,
            invitations: false,
            http_url: None,
            user_search: false,
            privacy_lists: false,
            archive: false,
            archive_search: false,
            outages: Vec::new(),
            uploads: None,
            components: Vec::new(),
            privileged: BTreeMap::new(),
            is_suspended: false,
            login_tokens: false,
            has_directory: false,
            local_accounts: Vec::new(),
            token_fields: None,
            abuse: Arc::default(),
        }
    }

    /// Whether this account of the host comes from its directory.
    pub fn is_external(&self, account: &BareJid) -> bool {
        let is_local = |name: &String| account.local() == Some(name);
        self.has_directory && !self.local_accounts.iter().any(is_local)
    }

    /// The privileges of `from`, if it is a privileged component (XEP-0356).
    pub fn privileges(&self, from: &Jid) -> Option<&ComponentPrivileges> {
        let is_component = from.local().is_none() && from.is_bare();
        self.domain_privileges(from.domain())
            .filter(|_| is_component)
    }

    /// The privileges of the component with this domain. A suspended host grants none.
    pub fn domain_privileges(&self, domain: &str) -> Option<&ComponentPrivileges> {
        self.privileged.get(domain).filter(|_| !self.is_suspended)
    }

    /// The host's domain name.
    pub fn name(&self) -> &str {
        self.jid.domain()
    }
}

// === impl VirtualHosts ===

impl VirtualHosts {
    /// Indexes `hosts` by their domains.
    pub fn new(hosts: impl IntoIterator<Item = VirtualHost>) -> Self {
        let named = |host: VirtualHost| (host.name().to_owned(), Arc::new(host));
        Self {
            by_name: Arc::new(hosts.into_iter().map(named).collect()),
            ..Self::default()
        }
    }

    /// Sets the defences of the domains that are below no host, and the lists that all domains share.
    #[must_use]
    pub fn with_abuse(self, policy: AbusePolicy, spam_lists: SpamLists) -> Self {
        Self {
            abuse: Arc::new(policy),
            spam_lists,
            ..self
        }
    }

    /// The defences of a local domain: those of the host with this name, or of the nearest host above it.
    pub fn abuse_policy(&self, domain: &str) -> &Arc<AbusePolicy> {
        let mut domains = std::iter::successors(Some(domain), |it| Some(it.split_once('.')?.1));
        let host = domains.find_map(|it| self.by_name.get(it));
        host.map_or(&self.abuse, |it| &it.abuse)
    }

    /// The block lists and forbidden phrases.
    pub fn spam_lists(&self) -> &SpamLists {
        &self.spam_lists
    }

    /// Sets whether federation is on, so that all unknown domains are remote.
    #[must_use]
    pub fn with_federation(self, has_others: bool) -> Self {
        Self {
            federation_enabled: has_others,
            ..self
        }
    }

    /// Sets the normalised remote domains that are served through a gateway, such as the SIP
    /// gateway. Their users are treated like users of another XMPP server.
    #[must_use]
    pub fn with_gateway_domains(self, domains: impl IntoIterator<Item = String>) -> Self {
        Self {
            gateway_domains: Arc::new(domains.into_iter().collect()),
            ..self
        }
    }

    /// Adds the normalised domains of components (XEP-0114), connected or not.
    ///
    /// In service discovery, a host lists the components that are its subdomains. A component that is no host's
    /// subdomain is listed by every host.
    #[must_use]
    pub fn with_components(self, domains: impl IntoIterator<Item = String>) -> Self {
        let components: BTreeSet<String> = domains.into_iter().collect();
        let (mut by_host, mut shared) = (BTreeMap::<&str, Vec<&String>>::new(), Vec::new());
        for domain in &components {
            let parents = domain
                .match_indices('.')
                .filter_map(|(at, _)| domain.get(at + 1..));
            let mut hosts = parents
                .filter(|it| self.by_name.contains_key(*it))
                .peekable();
            if hosts.peek().is_none() {
                shared.push(domain);
            }
            hosts.for_each(|host| by_host.entry(host).or_default().push(domain));
        }
        let listed = |host: &VirtualHost| {
            let own = by_host.get(host.name()).into_iter().flatten();
            let mut listed: Vec<String> = own.chain(&shared).copied().cloned().collect();
            listed.sort();
            listed
        };
        let by_name = self.by_name.iter().map(|(name, host)| {
            let host = VirtualHost {
                components: listed(host),
                ..VirtualHost::clone(host)
            };
            (name.clone(), Arc::new(host))
        });
        Self {
            by_name: Arc::new(by_name.collect()),
            components: Arc::new(components),
            ..self
        }
    }

    /// Adds services that each belong to the host directly above them, such as `conference.HOST`. No other host lists
    /// them. Call it after [`Self::with_components`].
    #[must_use]
    pub fn with_host_services(mut self, domains: impl IntoIterator<Item = String>) -> Self {
        let (by_name, all) = (
            Arc::make_mut(&mut self.by_name),
            Arc::make_mut(&mut self.components),
        );
        for domain in domains {
            if all.insert(domain.clone())
                && let Some(host) = domain
                    .split_once('.')
                    .and_then(|(_, parent)| by_name.get_mut(parent))
            {
                let listed = &mut Arc::make_mut(host).components;
                listed.push(domain);
                listed.sort();
            }
        }
        self
    }

    /// Grants each component its privileges over the accounts of the hosts that list it in service discovery.
    #[must_use]
    pub fn with_privileges(self, privileges: &BTreeMap<String, ComponentPrivileges>) -> Self {
        let by_name = self.by_name.iter().map(|(name, host)| {
            let own = privileges
                .iter()
                .filter(|(it, _)| host.components.contains(it));
            let host = VirtualHost {
                privileged: own.map(|(name, it)| (name.clone(), it.clone())).collect(),
                ..VirtualHost::clone(host)
            };
            (name.clone(), Arc::new(host))
        });
        Self {
            by_name: Arc::new(by_name.collect()),
            ..self
        }
    }

    /// Whether stanzas for this normalised domain go to a component, a gateway or another server.
    /// With federation on, that is every domain except the virtual hosts.
    pub fn is_external(&self, domain: &str) -> bool {
        if self.federation_enabled {
            return !self.by_name.contains_key(domain);
        }
        // Most servers have no components; checking for that first saves the set lookup.
        !self.components.is_empty() && self.components.contains(domain)
            || self.gateway_domains.contains(domain)
    }

    /// Whether a normalised domain is one of this server's hosts or components.
    pub fn is_local_domain(&self, domain: &str) -> bool {
        self.by_name.contains_key(domain) || self.components.contains(domain)
    }

    /// Looks up the virtual host for a normalised domain.
    pub fn get(&self, domain: &str) -> Option<&Arc<VirtualHost>> {
        self.by_name.get(domain)
    }

    /// Whether both are clones of one table.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.by_name, &other.by_name)
    }

    /// All hosts, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<VirtualHost>> {
        self.by_name.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_lists_its_own_components_and_those_under_no_host() {
        let hosts = ["example.com", "example.org"]
            .map(|name| VirtualHost::new(BareJid::parse(name).unwrap()));
        let components = ["irc.example.com", "bot.example.net", "notexample.org"];
        let hosts = VirtualHosts::new(hosts).with_components(components.map(str::to_owned));
        let listed = |name: &str| hosts.get(name).unwrap().components.clone();
        assert_eq!(
            listed("example.com"),
            ["bot.example.net", "irc.example.com", "notexample.org"]
        );
        assert_eq!(listed("example.org"), ["bot.example.net", "notexample.org"]);
        assert!(hosts.is_external("irc.example.com"));
        assert!(!hosts.is_external("example.com"));
    }
}
