//! `rookery s2s check`: tests the stream to another server, and the return path to this one.

use rookery_abuse::SpamLists;

use crate::FederationIdentity;
use crate::config::FederationConfig;
use crate::connect::{self, OutboundNegotiationStep, ProgressCallback, S2sConnectError};
use crate::context::S2sConnector;
use crate::dialback::DialbackVerdict;
use crate::header;
use crate::opening::OutboundStreamPurpose;
use crate::pair::DomainPair;
use crate::resolver::ServerLookupError;

/// Dummy stream id for the dialback key that `rookery s2s check` sends to this server itself. No real stream has it.
const STREAM_ID: &str = "s2s-check";

/// Tests federation in both directions. Opens a stream from `local` to `remote`, then connects to
/// our own domain `local` the way that the remote server would (the return path).
///
/// The callback `tell` receives a line of text for each step and each warning.
///
/// # Errors
/// A description of why the outbound stream or the return path does not work.
pub async fn check(
    config: &FederationConfig,
    identity: FederationIdentity,
    [local, remote]: [&str; 2],
    tell: impl Fn(String) + Sync,
) -> Result<(), String> {
    let connector = S2sConnector::new(config, identity, SpamLists::default())
        .map_err(|error| error.to_string())?;
    let prepared = |domain| header::normalise_domain(domain).map_err(|error| error.to_string());
    let (local, remote) = (prepared(local)?, prepared(remote)?);
    if !connector.policy.is_local(&local) {
        return Err(format!("{local} is not a domain of this server"));
    }
    if connector.policy.is_local(&remote) {
        return Err(format!(
            "{remote} is a domain of this server; give the domain of a remote server"
        ));
    }
    if !connector.policy.federates_with(&remote) {
        return Err(format!(
            "{remote} is excluded by federation.allow or federation.deny"
        ));
    }
    if !connector.tls.allows_client_auth(&local) {
        tell(format!(
            "warning: the certificate of {local} lacks the extended key usage clientAuth; servers that insist on it \
             fall back to dialback or refuse our streams"
        ));
    }
    let pair = DomainPair { local, remote };
    let outbound = outbound(&connector, &pair, &tell).await;
    // Test the connection back to this server even if the outbound stream failed: dialback usually fails because the
    // remote server cannot reach us.
    let return_path = return_path(&connector, &pair, &|step| {
        tell(format!("return path: {step}"));
    })
    .await;
    let return_path =
        return_path.map_err(|cause| format!("the return path to {} fails: {cause}", pair.local));
    match (outbound, return_path) {
        (Err(outbound), Err(return_path)) => Err(format!("{outbound}; {return_path}")),
        (outbound, return_path) => outbound.map_err(|error| error.to_string()).and(return_path),
    }
}

async fn outbound(
    connector: &S2sConnector,
    pair: &DomainPair,
    tell: ProgressCallback<'_>,
) -> Result<(), S2sConnectError> {
    let purpose = OutboundStreamPurpose::Stanzas { wants_bidi: false };
    let talked = connect::connect_and_negotiate(connector, pair, purpose, tell).await?;
    let method = if talked.negotiation.has_authenticated() {
        "our certificate"
    } else {
        "dialback"
    };
    let DomainPair { local, remote } = pair;
    tell(format!(
        "{remote} accepts stanzas from {local}, authenticated by {method}"
    ));
    connect::close_stream(talked.socket).await;
    Ok(())
}

/// Checks that remote servers can reach us. Looks up our own domain in DNS and connects to it. To
/// prove that the answering server is ours, asks it to verify a dialback key made with our secret.
async fn return_path(
    connector: &S2sConnector,
    pair: &DomainPair,
    tell: ProgressCallback<'_>,
) -> Result<(), String> {
    let DomainPair { local, remote } = pair;
    let purpose = OutboundStreamPurpose::Verify {
        id: STREAM_ID.to_owned(),
        key: connector.policy.keys.key(remote, local, STREAM_ID),
    };
    let talked = match connect::connect_and_negotiate(
        connector,
        &DomainPair::new(remote, local),
        purpose,
        tell,
    )
    .await
    {
        Ok(talked) => talked,
        // Our own domain resolves to a private address here. That is no failure: with split DNS, other servers may get
        // a public one.
        Err(S2sConnectError::NotFound(ServerLookupError::Private(address))) => {
            tell(format!(
                "warning: not tested, because {local} resolves to the private address {address} from here"
            ));
            return Ok(());
        }
        Err(
            failure @ S2sConnectError::NotFound(
                ServerLookupError::NoServer | ServerLookupError::NoAddress(_),
            ),
        ) => {
            let name = rookery_tls::to_ascii_host(local);
            return Err(format!(
                "{failure}; check the SRV record _xmpp-server._tcp.{name} and its target"
            ));
        }
        Err(failure) => return Err(failure.to_string()),
    };
    connect::close_stream(talked.socket).await;
    if talked.step != OutboundNegotiationStep::Verdict(DialbackVerdict::Valid) {
        return Err(format!(
            "the DNS records of {local} lead to a different server"
        ));
    }
    if !talked.negotiation.has_valid_peer_certificate() {
        tell(format!(
            "warning: servers that require a valid certificate cannot reach {local}"
        ));
    }
    tell(format!("{local} leads to this server"));
    Ok(())
}
