//! Which mechanisms and channel bindings a stream offers (RFC 6120 §6.3.4, XEP-0440).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_stanza::BareJid;
use rookery_storage::ScramHash;

use crate::config::HostAuthConfig;
use crate::mechanism::{SaslMechanism, TokenChannelBinding};
use crate::scram::hash;
use crate::upgrade;
use crate::withheld_scram::ScramHashes;

/// The details of a TLS session that authentication needs.
#[derive(Clone, Debug, Default)]
pub struct TlsAuthDetails {
    /// The data for the `tls-exporter` channel binding (RFC 9266), if the TLS session supports it.
    pub exporter: Option<[u8; 32]>,
    /// The channel binding `tls-server-end-point` (RFC 5929 §4).
    pub server_end_point: Option<Vec<u8>>,
    /// The accounts named by the client's certificate (RFC 6120 §13.7.1.4). Empty unless its chain was verified.
    pub identities: Vec<BareJid>,
}

/// The properties of a TLS session that decide which SASL mechanisms are offered: its channel binding types, and the
/// accounts in the client's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsAuthCapabilities {
    /// The channel binding types that the TLS session supports.
    pub channel_bindings: Vec<ChannelBinding>,
    /// The accounts named by the client's verified certificate.
    pub identities: Vec<BareJid>,
}

/// A type of channel binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ChannelBinding {
    /// `tls-exporter`: keying material exported from the TLS session (RFC 9266).
    TlsExporter,
    /// The hash of the server's certificate (RFC 5929 §4).
    TlsServerEndPoint,
}

/// The mechanisms and channel bindings offered on one stream. Fixed for the life of the stream.
#[derive(Clone, Debug)]
pub struct SaslOffer {
    mechanisms: Vec<SaslMechanism>,
    tokens: Vec<SaslMechanism>,
    channel_bindings: Vec<ChannelBinding>,
    encrypted: bool,
    /// The settings of the host, if it has a directory.
    directory_host: Option<Box<HostAuthConfig>>,
}

// === impl ChannelBinding ===

impl ChannelBinding {
    /// All supported channel binding types, strongest first.
    pub const ALL: [Self; 2] = [Self::TlsExporter, Self::TlsServerEndPoint];

    /// The registered name of this channel binding type (RFC 5056 §7).
    pub fn name(self) -> &'static str {
        match self {
            Self::TlsExporter => "tls-exporter",
            Self::TlsServerEndPoint => "tls-server-end-point",
        }
    }

    /// Looks up a channel binding type by its registered name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|binding| binding.name() == name)
    }
}

// === impl TlsAuthDetails ===

impl TlsAuthDetails {
    /// Returns the data for this channel binding type, if the TLS session supports it.
    pub fn binding(&self, binding: ChannelBinding) -> Option<&[u8]> {
        match binding {
            ChannelBinding::TlsExporter => self.exporter.as_ref().map(<[u8; 32]>::as_slice),
            ChannelBinding::TlsServerEndPoint => self.server_end_point.as_deref(),
        }
    }

    /// The accounts at `host` that the client's certificate names.
    pub(crate) fn identities_at(&self, host: &str) -> impl Iterator<Item = &BareJid> {
        at_host(&self.identities, host)
    }

    /// Extracts the TLS capabilities that determine which SASL mechanisms are offered.
    pub fn protection(&self) -> TlsAuthCapabilities {
        let available = |binding: &ChannelBinding| self.binding(*binding).is_some();
        TlsAuthCapabilities {
            channel_bindings: ChannelBinding::ALL.into_iter().filter(available).collect(),
            identities: self.identities.clone(),
        }
    }
}

// === impl SaslOffer ===

impl SaslOffer {
    /// Selects the SASL mechanisms that `host` offers on a stream. `protection` is `None` without TLS.
    pub fn new(
        host: &str,
        policy: &HostAuthConfig,
        protection: Option<&TlsAuthCapabilities>,
    ) -> Self {
        let available = |binding: &ChannelBinding| {
            policy.channel_binding
                && protection
                    .is_some_and(|protection| protection.channel_bindings.contains(binding))
        };
        let channel_bindings: Vec<_> = ChannelBinding::ALL.into_iter().filter(available).collect();
        let encrypted = protection.is_some();
        let certified = protection
            .is_some_and(|protection| at_host(&protection.identities, host).next().is_some());
        let offered = |mechanism: &SaslMechanism| match mechanism {
            SaslMechanism::External => certified,
            SaslMechanism::Plain => policy.plain && encrypted,
            SaslMechanism::XOAuth2 => policy.login_tokens == Some(true) && encrypted,
            SaslMechanism::Anonymous => policy.anonymous,
            token if token.token_binding().is_some() => false,
            // A directory needs the secret itself, and clients choose SCRAM if it is offered.
            _ if policy.directory.is_some() => false,
            scram => {
                let allowed = |hash| policy.strongest_scram.allows(hash);
                scram.scram_hash().is_some_and(allowed)
                    && (!scram.is_plus() || !channel_bindings.is_empty())
            }
        };
        // Token mechanisms are offered only over TLS (XEP-0484 §"Security Considerations").
        let takes_tokens = |mechanism: &SaslMechanism| {
            let binding = mechanism.token_binding();
            let bound = |binding: TokenChannelBinding| {
                binding.is_none_or(|binding| channel_bindings.contains(&binding))
            };
            policy.fast && encrypted && binding.is_some_and(bound)
        };
        Self {
            tokens: SaslMechanism::ALL
                .into_iter()
                .filter(takes_tokens)
                .collect(),
            mechanisms: SaslMechanism::ALL.into_iter().filter(offered).collect(),
            channel_bindings,
            encrypted,
            directory_host: policy.directory.is_some().then(|| Box::new(policy.clone())),
        }
    }

    /// Removes the SCRAM mechanisms of these hashes, unless no mechanism for passwords would be left.
    pub(crate) fn withhold(&mut self, hashes: ScramHashes) {
        let stays = |it: &SaslMechanism| it.scram_hash().is_none_or(|it| !hashes.contains(it));
        if self
            .mechanisms
            .iter()
            .any(|it| it.proves_password() && stays(it))
        {
            self.mechanisms.retain(stays);
        }
    }

    /// Adds OAUTHBEARER, if the stream is encrypted (RFC 7628 §3).
    pub(crate) fn add_oauth(&mut self) {
        if self.encrypted {
            self.mechanisms.push(SaslMechanism::OAuthBearer);
            self.mechanisms.sort_unstable();
        }
    }

    /// Whether a directory decides on this account's logins.
    pub(crate) fn is_external(&self, account: &BareJid) -> bool {
        self.directory_host
            .as_ref()
            .is_some_and(|it| !it.is_local_account(account))
    }

    /// The mechanisms for `<mechanisms/>`, strongest first.
    pub fn mechanisms(&self) -> &[SaslMechanism] {
        &self.mechanisms
    }

    /// The SASL mechanisms for FAST token logins, as listed in `<fast/>` (XEP-0484), strongest
    /// first.
    pub fn tokens(&self) -> &[SaslMechanism] {
        &self.tokens
    }

    /// The names of the offered SCRAM upgrade tasks (XEP-0480). They are the same for all accounts, so they do not
    /// reveal which keys an account has.
    pub fn upgrades(&self) -> Vec<&'static str> {
        if self.encrypted && self.directory_host.is_none() {
            upgrade::HASHES.map(upgrade::name).to_vec()
        } else {
            Vec::new()
        }
    }

    /// The channel binding types for the stream feature `<sasl-channel-binding/>` (XEP-0440),
    /// strongest first. If there are none, the feature is not announced.
    pub fn channel_bindings(&self) -> &[ChannelBinding] {
        &self.channel_bindings
    }

    /// Whether the connection is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.encrypted
    }

    /// The value of the SCRAM attribute `h`: a hash of the offered mechanisms and channel bindings. It lets a client
    /// detect that an attacker has removed some (XEP-0474 §"Server Sends Downgrade Protection Hash").
    pub fn downgrade_hash(&self, hash: ScramHash) -> String {
        const UNIT: &str = "\u{1E}";
        const GROUP: &str = "\u{1F}";
        let mut mechanisms: Vec<_> = self.mechanisms.iter().map(|one| one.name()).collect();
        mechanisms.sort_unstable();
        let mut text = mechanisms.join(UNIT);
        if !self.channel_bindings.is_empty() {
            let mut bindings: Vec<_> = self.channel_bindings.iter().map(|one| one.name()).collect();
            bindings.sort_unstable();
            text.push_str(GROUP);
            text.push_str(&bindings.join(UNIT));
        }
        STANDARD.encode(hash::h(hash, text.as_bytes()))
    }
}

/// Filters JIDs to the accounts of `host`.
fn at_host<'a>(accounts: &'a [BareJid], host: &str) -> impl Iterator<Item = &'a BareJid> {
    accounts
        .iter()
        .filter(move |jid| jid.domain() == host && jid.local().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::MaxScramMechanism;

    fn tls() -> TlsAuthCapabilities {
        let facts = TlsAuthDetails {
            exporter: Some([7; 32]),
            server_end_point: Some(vec![8; 32]),
            identities: Vec::new(),
        };
        facts.protection()
    }

    fn names(offer: &SaslOffer) -> Vec<&'static str> {
        offer.mechanisms().iter().map(|one| one.name()).collect()
    }

    #[test]
    fn nothing_that_needs_tls_is_offered_without_it_as_rfc_6120_s6_3_4_demands() {
        let offer = SaslOffer::new("localhost", &HostAuthConfig::default(), None);
        assert_eq!(
            names(&offer),
            ["SCRAM-SHA-512", "SCRAM-SHA-256", "SCRAM-SHA-1"]
        );
        assert_eq!(offer.channel_bindings(), []);
    }

    #[test]
    fn withheld_hashes_are_not_offered_unless_nothing_else_takes_a_password() {
        let without = |hashes: &[ScramHash], tls| {
            let mut offer = SaslOffer::new("localhost", &HostAuthConfig::default(), tls);
            offer.withhold(hashes.iter().copied().collect());
            names(&offer)
        };
        let (all, tls) = (
            [ScramHash::Sha1, ScramHash::Sha512, ScramHash::Sha256],
            tls(),
        );
        assert_eq!(
            without(&all[..2], Some(&tls)),
            ["SCRAM-SHA-256-PLUS", "SCRAM-SHA-256", "PLAIN"]
        );
        assert_eq!(without(&all, Some(&tls)), ["PLAIN"]);
        assert_eq!(without(&all, None), without(&[], None));
    }

    #[test]
    fn a_host_can_turn_channel_binding_off() {
        let policy = HostAuthConfig {
            channel_binding: false,
            ..HostAuthConfig::default()
        };
        let offer = SaslOffer::new("localhost", &policy, Some(&tls()));
        assert_eq!(
            names(&offer),
            ["SCRAM-SHA-512", "SCRAM-SHA-256", "SCRAM-SHA-1", "PLAIN"]
        );
        assert_eq!(offer.channel_bindings(), []);
        assert!(
            offer
                .tokens()
                .iter()
                .map(|it| it.name())
                .eq(["HT-SHA-256-NONE"])
        );
    }

    #[test]
    fn plus_is_offered_with_a_channel_binding_only_as_rfc_5802_s6_demands() {
        let offer = SaslOffer::new(
            "localhost",
            &HostAuthConfig::default(),
            Some(&TlsAuthCapabilities::default()),
        );
        assert_eq!(
            names(&offer),
            ["SCRAM-SHA-512", "SCRAM-SHA-256", "SCRAM-SHA-1", "PLAIN"]
        );
        let offer = SaslOffer::new("localhost", &HostAuthConfig::default(), Some(&tls()));
        assert_eq!(
            names(&offer),
            [
                "SCRAM-SHA-512-PLUS",
                "SCRAM-SHA-256-PLUS",
                "SCRAM-SHA-1-PLUS",
                "SCRAM-SHA-512",
                "SCRAM-SHA-256",
                "SCRAM-SHA-1",
                "PLAIN"
            ]
        );
        let exporter_first = [
            ChannelBinding::TlsExporter,
            ChannelBinding::TlsServerEndPoint,
        ];
        assert_eq!(offer.channel_bindings(), exporter_first);
    }

    #[test]
    fn external_comes_first_and_only_for_a_certificate_of_this_host() {
        let identities = vec![BareJid::parse("juliet@example.com").unwrap()];
        let tls = TlsAuthCapabilities {
            identities,
            ..tls()
        };
        let offer = SaslOffer::new("example.com", &HostAuthConfig::default(), Some(&tls));
        assert_eq!(offer.mechanisms().first(), Some(&SaslMechanism::External));
        let offer = SaslOffer::new("example.net", &HostAuthConfig::default(), Some(&tls));
        assert!(!offer.mechanisms().contains(&SaslMechanism::External));
    }

    #[test]
    fn host_configuration_controls_plain_and_anonymous() {
        let policy = HostAuthConfig {
            plain: false,
            anonymous: true,
            strongest_scram: MaxScramMechanism::Sha256,
            ..HostAuthConfig::default()
        };
        let offer = SaslOffer::new("localhost", &policy, Some(&tls()));
        assert_eq!(
            offer.mechanisms().first(),
            Some(&SaslMechanism::ScramSha256Plus)
        );
        assert!(!offer.mechanisms().contains(&SaslMechanism::Plain));
        assert_eq!(offer.mechanisms().last(), Some(&SaslMechanism::Anonymous));
    }

    #[test]
    fn token_mechanisms_need_tls_and_match_the_available_channel_bindings_xep_0484() {
        let tokens = |protection: Option<&TlsAuthCapabilities>, fast| {
            let policy = HostAuthConfig {
                fast,
                ..HostAuthConfig::default()
            };
            let offer = SaslOffer::new("localhost", &policy, protection);
            offer.tokens().to_vec()
        };
        let [expr, endp, none] = [
            SaslMechanism::HtSha256Expr,
            SaslMechanism::HtSha256Endp,
            SaslMechanism::HtSha256None,
        ];
        assert_eq!(tokens(Some(&tls()), true), [expr, endp, none]);
        assert_eq!(tokens(Some(&TlsAuthCapabilities::default()), true), [none]);
        assert_eq!(tokens(Some(&tls()), false), []);
        assert_eq!(tokens(None, true), []);
    }

    /// Uses the mechanisms and channel bindings of XEP-0474 §"Full Example".
    #[test]
    fn the_downgrade_hash_is_that_of_the_example_in_xep_0474() {
        let offer = SaslOffer {
            directory_host: None,
            mechanisms: vec![SaslMechanism::ScramSha1Plus, SaslMechanism::ScramSha1],
            tokens: vec![SaslMechanism::HtSha256None],
            channel_bindings: vec![
                ChannelBinding::TlsServerEndPoint,
                ChannelBinding::TlsExporter,
            ],
            encrypted: true,
        };
        assert_eq!(
            offer.downgrade_hash(ScramHash::Sha1),
            "G6k/rBLDqgOhRRaCuuatSDFkJ08="
        );
    }

    #[test]
    fn the_downgrade_hash_changes_with_every_part_of_the_offer() {
        let whole = SaslOffer::new("localhost", &HostAuthConfig::default(), Some(&tls()));
        let fewer = TlsAuthCapabilities {
            channel_bindings: vec![ChannelBinding::TlsServerEndPoint],
            identities: Vec::new(),
        };
        let fewer = SaslOffer::new("localhost", &HostAuthConfig::default(), Some(&fewer));
        let no_plain = HostAuthConfig {
            plain: false,
            ..HostAuthConfig::default()
        };
        let no_plain = SaslOffer::new("localhost", &no_plain, Some(&tls()));
        let hash = |offer: &SaslOffer| offer.downgrade_hash(ScramHash::Sha256);
        assert_ne!(hash(&whole), hash(&fewer));
        assert_ne!(hash(&whole), hash(&no_plain));
    }
}
