//! XEP-0215: External Service Discovery. Gives clients the STUN and TURN servers for calls, with temporary
//! credentials.

use data_encoding::{BASE64, HEXLOWER};
use hmac::{Hmac, KeyInit, Mac};
use rookery_extension::{
    Feature, FeatureRegistry, FeatureSpec, IqAnswer, IqContext, IqHandler, IqHandlerScope,
    IqMethod, IqRequest, SupportStatus, SupportedStandard,
};
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::{BareJid, Condition, StanzaError, date};
use rookery_xml::Element;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha1::Sha1;
use sha2::Sha256;

use crate::FeaturesConfigError;

/// The XEP-0215 namespace, which is also the disco feature.
const NAMESPACE: &str = "urn:xmpp:extdisco:2";

/// `[features.external_services]`: STUN and TURN servers, such as coturn, for audio and video calls (XEP-0215).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ExternalServicesConfig {
    /// Server URIs as in RFC 7064 and RFC 7065: `stun:stun.example.org:3478`,
    /// `turn:turn.example.org?transport=udp`, `turns:turn.example.org:5349?transport=tcp`.
    pub addresses: Vec<String>,
    /// Secret shared with the TURN servers (coturn's `static-auth-secret`, with `use-auth-secret`). Temporary
    /// usernames and passwords are derived from it.
    #[schemars(extend("x-reload" = true))]
    pub secret: String,
    /// Lifetime of TURN credentials, in seconds.
    #[schemars(extend("x-reload" = true))]
    pub lifetime_seconds: u32,
}

/// A STUN or TURN server.
#[derive(Clone, Debug, PartialEq, Eq)]
struct IceServer {
    /// `stun`, `stuns`, `turn` or `turns`.
    kind: String,
    host: String,
    port: u16,
    transport: &'static str,
}

/// Gives clients the configured STUN and TURN servers (XEP-0215).
#[derive(Debug)]
pub(crate) struct ExternalServicesFeature {
    servers: Vec<IceServer>,
    settings: ReloadableSettings<crate::FeaturesConfig>,
}

/// Selects the servers that a client asks for.
#[derive(Clone, Debug, Default)]
pub(crate) struct IceServerFilter {
    /// If set, matches only servers of this type, such as `turn`.
    kind: Option<String>,
    /// If set, matches only servers with this host name.
    host: Option<String>,
    port: Option<u16>,
}

/// A `<services/>` request, which lists the STUN and TURN servers.
pub(crate) struct ExternalServicesRequest(IceServerFilter);
/// A `<credentials/>` request, which asks for temporary credentials for one server.
pub(crate) struct TurnCredentialsRequest(IceServerFilter);

struct TurnCredentialsHandler(ExternalServicesFeature);

// === impl ExternalServicesConfig ===

impl Default for ExternalServicesConfig {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            secret: String::new(),
            lifetime_seconds: 86_400,
        }
    }
}

impl ExternalServicesConfig {
    pub(crate) fn validate(&self) -> Result<(), FeaturesConfigError> {
        let unreadable = |address: &&String| IceServer::read(address).is_none();
        if let Some(address) = self.addresses.iter().find(unreadable) {
            let text = format!(
                "contains \"{address}\", which is not a STUN or TURN URI like turn:turn.example.org:3478?transport=udp"
            );
            return Err(FeaturesConfigError::new(
                "external_services.addresses",
                text,
            ));
        }
        if self.lifetime_seconds == 0 {
            return Err(FeaturesConfigError::new(
                "external_services.lifetime_seconds",
                "must be at least 1",
            ));
        }
        Ok(())
    }
}

// === impl IceServer ===

impl IceServer {
    /// Parses a STUN or TURN URI (RFC 7064 §3.1, RFC 7065 §3.1).
    fn read(address: &str) -> Option<Self> {
        let (kind, rest) = address.split_once(':')?;
        let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
        let is_secure = matches!(kind, "stuns" | "turns");
        if !is_secure && !matches!(kind, "stun" | "turn") {
            return None;
        }
        let transport = match query {
            "" if is_secure => "tcp",
            "transport=tcp" => "tcp",
            "" | "transport=udp" => "udp",
            _ => return None,
        };
        let usual = if is_secure { 5349 } else { 3478 };
        let (host, port) = match place.strip_prefix('[') {
            Some(rest) => {
                let (host, rest) = rest.split_once(']')?;
                (host, rest.strip_prefix(':'))
            }
            None => match place.split_once(':') {
                Some((host, port)) => (host, Some(port)),
                None => (place, None),
            },
        };
        let port = port.map_or(Ok(usual), str::parse).ok()?;
        (!host.is_empty()).then(|| Self {
            kind: kind.to_owned(),
            host: host.to_owned(),
            port,
            transport,
        })
    }

    fn is_relay(&self) -> bool {
        self.kind.starts_with("turn")
    }
}

// === impl ExternalServicesFeature ===

impl ExternalServicesFeature {
    pub(crate) fn new(settings: &ReloadableSettings<crate::FeaturesConfig>) -> Self {
        let config = settings.snapshot();
        let servers = config.external_services.addresses.iter();
        Self {
            servers: servers
                .filter_map(|address| IceServer::read(address))
                .collect(),
            settings: settings.clone(),
        }
    }

    /// Describes the matching servers, with credentials for those that need them.
    fn matching(&self, wanted: &IceServerFilter, context: &IqContext<'_>) -> Vec<Element> {
        let is_wanted = |server: &&IceServer| {
            wanted.kind.as_ref().is_none_or(|kind| *kind == server.kind)
                && wanted.host.as_ref().is_none_or(|host| *host == server.host)
                && wanted.port.is_none_or(|port| port == server.port)
        };
        let servers = self.servers.iter().filter(is_wanted);
        servers
            .map(|server| self.describe(server, context))
            .collect()
    }

    fn describe(&self, server: &IceServer, context: &IqContext<'_>) -> Element {
        let service = Element::new("service", NAMESPACE)
            .with_attribute("type", server.kind.clone())
            .with_attribute("host", server.host.clone())
            .with_attribute("port", server.port.to_string())
            .with_attribute("transport", server.transport);
        let settings = self.settings.get();
        let config = &settings.external_services;
        if !server.is_relay() || config.secret.is_empty() {
            return service;
        }
        // TURN REST API credentials ("A REST API for Access to TURN Services"): the username is
        // `expiry:user`, and the password is its HMAC under the shared secret.
        let expires = context.account.now / 1000 + u64::from(config.lifetime_seconds);
        let Some(user) = pseudonym(&config.secret, context.account.jid) else {
            return service;
        };
        let name = format!("{expires}:{user}");
        let Ok(mut hash) = Hmac::<Sha1>::new_from_slice(config.secret.as_bytes()) else {
            return service;
        };
        hash.update(name.as_bytes());
        let password = BASE64.encode(&hash.finalize().into_bytes());
        let until = i64::try_from(expires.saturating_mul(1000)).unwrap_or(i64::MAX);
        service
            .with_attribute("restricted", "1")
            .with_attribute("username", name)
            .with_attribute("password", password)
            .with_attribute("expires", date::format(until))
    }
}

/// Derives the pseudonym that stands for an account in TURN usernames. It never changes, so that coturn can enforce
/// its per-user quota (`user-quota`).
///
/// The JID itself is unsuitable: TURN sends usernames in clear text, and coturn refuses backslashes and quotes.
fn pseudonym(secret: &str, account: &BareJid) -> Option<String> {
    // Use SHA-256, not SHA-1. TURN passwords are HMAC-SHA1 values under the same secret. The
    // pseudonym is sent in clear text, so it must never be a valid password.
    let mut hash = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).ok()?;
    hash.update(account.as_str().as_bytes());
    Some(HEXLOWER.encode(hash.finalize().into_bytes().get(..16)?))
}

impl Feature for ExternalServicesFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "external_services",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0215",
                title: "External Service Discovery",
                version: "1.0.0",
                status: SupportStatus::Complete,
                note: "If STUN or TURN servers are configured.",
            }],
            host_features: if self.servers.is_empty() {
                &[]
            } else {
                &[NAMESPACE]
            },
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        let Self { servers, settings } = *self;
        registry.iq(TurnCredentialsHandler(Self {
            servers: servers.clone(),
            settings: settings.clone(),
        }));
        registry.iq(Self { servers, settings });
    }
}

/// The requests must be addressed to a host, and only local users get a reply.
const SCOPE: IqHandlerScope = IqHandlerScope {
    host: true,
    account: None,
};

impl IqHandler for ExternalServicesFeature {
    type Request = ExternalServicesRequest;
    const SCOPE: IqHandlerScope = SCOPE;

    fn handle(
        &self,
        ExternalServicesRequest(wanted): ExternalServicesRequest,
        context: IqContext<'_>,
    ) -> IqAnswer {
        if self.servers.is_empty() {
            return IqAnswer::Now(Err(Condition::ServiceUnavailable.into()));
        }
        let mut services = Element::new("services", NAMESPACE);
        if let Some(kind) = &wanted.kind {
            services.set_attribute("type", kind.clone());
        }
        let matching = self.matching(&wanted, &context).into_iter();
        IqAnswer::Now(Ok(Some(matching.fold(services, Element::with_child))))
    }
}

impl IqHandler for TurnCredentialsHandler {
    type Request = TurnCredentialsRequest;
    const SCOPE: IqHandlerScope = SCOPE;

    fn handle(
        &self,
        TurnCredentialsRequest(wanted): TurnCredentialsRequest,
        context: IqContext<'_>,
    ) -> IqAnswer {
        let matching = self.0.matching(&wanted, &context);
        if matching.is_empty() {
            return IqAnswer::Now(Err(Condition::ItemNotFound.into()));
        }
        let credentials = Element::new("credentials", NAMESPACE);
        IqAnswer::Now(Ok(Some(
            matching.into_iter().fold(credentials, Element::with_child),
        )))
    }
}

impl IqRequest for ExternalServicesRequest {
    const NAME: &'static str = "services";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Get)?;
        Ok(Self(IceServerFilter {
            kind: payload.attribute("type").map(str::to_owned),
            ..IceServerFilter::default()
        }))
    }
}

impl IqRequest for TurnCredentialsRequest {
    const NAME: &'static str = "credentials";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Get)?;
        let service = payload.child("service", NAMESPACE);
        let named = |name| Some(service?.attribute(name)?.to_owned());
        let (Some(kind), Some(host)) = (named("type"), named("host")) else {
            return Err(Condition::BadRequest.into());
        };
        Ok(Self(IceServerFilter {
            kind: Some(kind),
            host: Some(host),
            port: named("port").and_then(|port| port.parse().ok()),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::TestHost;

    fn fixture() -> TestHost {
        let external_services = ExternalServicesConfig {
            addresses: [
                "stun:a.example",
                "turn:b.example:3479?transport=tcp",
                "turns:[2001:db8::1]",
            ]
            .map(str::to_owned)
            .to_vec(),
            secret: "north".to_owned(),
            ..ExternalServicesConfig::default()
        };
        TestHost::with_config(&crate::FeaturesConfig {
            external_services,
            ..crate::FeaturesConfig::default()
        })
    }

    #[test]
    fn services_are_listed_with_valid_turn_credentials() {
        let fixture = fixture();
        assert!(fixture.host_announces(NAMESPACE));
        fixture.at(1_000_000);
        let services = fixture.host_reply("<services xmlns='urn:xmpp:extdisco:2'/>");
        let [stun, turn, turns] = &services.children().collect::<Vec<_>>()[..] else {
            panic!("{services:?}")
        };
        assert_eq!(
            (stun.attribute("port"), stun.attribute("password")),
            (Some("3478"), None)
        );
        assert_eq!(turn.attribute("transport"), Some("tcp"));
        assert_eq!(turns.attribute("host"), Some("2001:db8::1"));
        let name = turn.attribute("username").unwrap();
        assert_eq!(name, "87400:ddc70be9bdcb553f549f608c99bd4886");
        let mut hash = Hmac::<Sha1>::new_from_slice(b"north").unwrap();
        hash.update(name.as_bytes());
        let password = BASE64.encode(&hash.finalize().into_bytes());
        assert_eq!(turn.attribute("password"), Some(&*password));
    }

    #[test]
    fn services_can_be_filtered_by_type_and_host() {
        let fixture = fixture();
        let of = |kind: &str| {
            let request = format!("<services xmlns='urn:xmpp:extdisco:2' type='{kind}'/>");
            fixture.host_reply(&request).children().count()
        };
        assert_eq!((of("turn"), of("ftp")), (1, 0));
        let request = "<credentials xmlns='urn:xmpp:extdisco:2'><service type='turn' host='b.example'/></credentials>";
        assert_eq!(fixture.host_reply(request).children().count(), 1);
    }

    #[test]
    fn invalid_service_addresses_are_refused() {
        for address in [
            "turn.example.org",
            "http:a",
            "turn:",
            "turn:a?transport=sctp",
            "stun:a:b",
        ] {
            assert_eq!(IceServer::read(address), None, "{address}");
        }
    }
}
