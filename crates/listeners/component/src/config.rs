//! The `[listener.component]` and `[[component]]` settings.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `[listener.component]`: the listener for external components (XEP-0114), such as gateways, bots and push
/// services. It starts only if a `[[component]]` is configured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ComponentListenerConfig {
    /// Addresses to listen on. An empty list turns the listener off.
    pub address: Vec<SocketAddr>,
    /// Whether to allow listen addresses that other machines can reach. Component traffic is not encrypted, so the
    /// network must be as trusted as the machine itself.
    pub allow_remote: bool,
    /// Maximum number of connections; further ones are closed as soon as they are accepted.
    pub connections: usize,
    /// Maximum number of new connections per minute from one IP address, which slows down guessing of secrets.
    /// Further ones are closed as soon as they are accepted. 0 turns this off.
    pub connections_per_address_and_minute: u32,
    /// Maximum stanzas queued for one component. Further stanzas bounce with `remote-server-timeout`.
    pub queue_stanzas: usize,
    /// Maximum bytes queued for one component. Further stanzas bounce with `remote-server-timeout`.
    pub queue_bytes: usize,
    /// Maximum stanzas from one component that are being processed. At the limit, reading from it pauses.
    pub in_flight_stanzas: usize,
    /// Maximum bytes of stanzas from one component that are being processed. At the limit, reading from it pauses.
    pub in_flight_bytes: usize,
}

/// `[[component]]`: a domain that an external component serves. Repeat the table for each component.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ComponentConfig {
    /// The component's domain, such as `irc.example.org`. It must differ from every host.
    pub name: String,
    /// The shared secret with which the component authenticates, at least 8 characters. Never shown.
    #[schemars(extend("x-reload" = true))]
    pub secret: String,
    /// A file that holds the secret, instead of `secret`. Surrounding white space is ignored.
    #[schemars(extend("x-reload" = true))]
    pub secret_file: Option<PathBuf>,
    /// The component's access to users' rosters (XEP-0356); `both` means read and write. It covers
    /// the accounts of the host whose subdomain the component is, or of all hosts if there is no
    /// such host.
    pub rosters: ComponentRosterAccess,
    /// Whether the component may send messages from users' bare JIDs (XEP-0356). It covers the same
    /// accounts as `rosters`.
    pub messages: bool,
    /// The namespaces of IQ requests that the component may send on behalf of users (XEP-0356),
    /// such as `http://jabber.org/protocol/pubsub` for bookmarks. It covers the same accounts as
    /// `rosters`.
    pub requests: Vec<String>,
    /// Maximum total size of the files that the component uploads in its own name, in bytes. With 0, it cannot.
    pub upload_bytes: u64,
    /// Whether all JIDs of the component may create rooms, whatever `muc.create` says. It covers the
    /// services of the same hosts as `rosters`.
    pub create_rooms: bool,
    /// Whether all JIDs of the component may create pubsub nodes, whatever `pubsub.create` says. It
    /// covers the services of the same hosts as `rosters`.
    pub create_nodes: bool,
}

/// A component's access to rosters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ComponentRosterAccess {
    /// The component has no access to rosters.
    #[default]
    None,
    /// Read rosters and receive roster pushes.
    Read,
    /// Read and change rosters.
    Both,
}

/// An invalid `[listener.component]` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("listener.component.{0} must be at least 1")]
pub struct ComponentConfigError(&'static str);

// === impl ComponentListenerConfig ===

impl ComponentListenerConfig {
    /// Checks the constraints that the types cannot express.
    ///
    /// # Errors
    /// Returns an error that names the first limit that is zero.
    pub fn validate(&self) -> Result<(), ComponentConfigError> {
        let limits = [
            ("connections", self.connections),
            ("queue_stanzas", self.queue_stanzas),
            ("queue_bytes", self.queue_bytes),
            ("in_flight_stanzas", self.in_flight_stanzas),
            ("in_flight_bytes", self.in_flight_bytes),
        ];
        let none = limits.iter().find(|(_, limit)| *limit == 0);
        none.map_or(Ok(()), |(key, _)| Err(ComponentConfigError(key)))
    }
}

impl Default for ComponentListenerConfig {
    fn default() -> Self {
        Self {
            address: vec![SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 5347)],
            allow_remote: false,
            connections: 64,
            connections_per_address_and_minute: 60,
            queue_stanzas: 10_000,
            queue_bytes: 8 * 1024 * 1024,
            in_flight_stanzas: 1_000,
            in_flight_bytes: 1024 * 1024,
        }
    }
}

// === impl ComponentConfig ===

impl fmt::Debug for ComponentConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ComponentConfig")
            .field("name", &self.name)
            .field("secret_file", &self.secret_file)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_limit_is_rejected() {
        let limits = ComponentListenerConfig {
            queue_bytes: 0,
            ..ComponentListenerConfig::default()
        };
        assert_eq!(
            limits.validate().unwrap_err().to_string(),
            "listener.component.queue_bytes must be at least 1"
        );
        assert_eq!(ComponentListenerConfig::default().validate(), Ok(()));
    }

    #[test]
    fn debug_output_hides_the_secret() {
        let component = ComponentConfig {
            secret: "hush".to_owned(),
            ..ComponentConfig::default()
        };
        assert!(!format!("{component:?}").contains("hush"));
    }
}
