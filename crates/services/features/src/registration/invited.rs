//! XEP-0445: Pre-Authenticated In-Band Registration.
//!
//! An invitee (XEP-0401) presents the invitation token, and then registers as usual.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use rookery_auth::RegistrationInvitation;
use rookery_extension::{IqMethod, PreLoginIqHandler, VirtualHost};
use rookery_stanza::{Condition, StanzaError};
use rookery_storage::records::to_stanza_error;
use rookery_xml::Element;
use tokio::time::Instant;

use super::signup::SignupHandler;
use crate::invitations::{NAMESPACE, PREAUTH};

/// The stream feature that advertises registration with an invitation token (§3).
const STREAM_FEATURE: &str = "urn:xmpp:ibr-token:0";

/// How long after presenting an invitation token a connection may still register. No
/// unauthenticated connection lives longer: it may send ten registration requests, at most three
/// minutes apart.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Accepts invitation tokens before login.
#[derive(Clone, Debug)]
pub(super) struct InvitationTokenHandler(pub(super) SignupHandler);

/// The unauthenticated connections that presented a valid invitation token.
#[derive(Debug)]
pub(super) struct ConnectionsWithInviteToken {
    connections: Mutex<HashMap<SocketAddr, ConnectionWithInviteToken>>,
    limit: usize,
}

#[derive(Clone, Debug)]
struct ConnectionWithInviteToken {
    contact: RegistrationInvitation,
    until: Instant,
}

// === impl ConnectionsWithInviteToken ===

impl ConnectionsWithInviteToken {
    pub(super) fn new(limit: usize) -> Self {
        let guests = Mutex::default();
        Self {
            connections: guests,
            limit,
        }
    }

    /// Remembers that the connection from `peer` presented a valid invitation token. Returns
    /// `false` if too many connections are already remembered.
    pub(super) fn add(
        &self,
        peer: SocketAddr,
        contact: RegistrationInvitation,
        now: Instant,
    ) -> bool {
        let mut guests = self.connections.lock();
        if guests.len() >= self.limit {
            guests.retain(|_, guest| now < guest.until);
        }
        let has_room = guests.len() < self.limit;
        if has_room {
            let until = now + TOKEN_TIMEOUT;
            guests.insert(peer, ConnectionWithInviteToken { contact, until });
        }
        has_room
    }

    /// Whether this connection has presented a valid token.
    pub(super) fn contains(&self, peer: SocketAddr, now: Instant) -> bool {
        let guests = self.connections.lock();
        guests.get(&peer).is_some_and(|it| now < it.until)
    }

    /// Removes and returns the invitation that this connection presented. Other connections that presented the same
    /// token can no longer register with it.
    pub(super) fn take(&self, peer: SocketAddr, now: Instant) -> Option<RegistrationInvitation> {
        let mut guests = self.connections.lock();
        let ConnectionWithInviteToken { contact, until } = guests.remove(&peer)?;
        guests.retain(|_, guest| !guest.contact.has_same_token(&contact));
        (now < until).then_some(contact)
    }
}

// === impl InvitationTokenHandler ===

impl PreLoginIqHandler for InvitationTokenHandler {
    fn namespace(&self) -> &'static str {
        NAMESPACE
    }

    fn stream_feature(&self) -> Element {
        Element::new("register", STREAM_FEATURE)
    }

    fn is_enabled(&self, host: &VirtualHost, secure: bool) -> bool {
        host.invitations && secure
    }

    /// Checks the token. Its expiry is checked only here, not again at registration (§4).
    fn handle(
        &self,
        method: IqMethod,
        payload: Element,
        host: &Arc<VirtualHost>,
        peer: SocketAddr,
    ) -> BoxFuture<'static, Result<Option<Element>, StanzaError>> {
        let token = payload.attribute("token").map(str::to_owned);
        let (IqMethod::Set, PREAUTH, Some(token)) = (method, payload.name(), token) else {
            return ready(Err(Condition::BadRequest.into())).boxed();
        };
        let (inner, host) = (self.0.inner.clone(), host.clone());
        let shown = async move {
            inner.check_name_limit(peer).map_err(|(_, error)| error)?;
            let records = inner.accounts.host_records(host.name());
            let found = records.find_invitation(&token).await;
            let Some(contact) = found.map_err(|error| to_stanza_error(&error))? else {
                let error = StanzaError::new(Condition::ItemNotFound);
                return Err(error.with_text("this invitation is unknown, was used, or has expired"));
            };
            let has_room = inner
                .invited_connections
                .add(peer, contact, inner.clock.now());
            has_room
                .then_some(None)
                .ok_or_else(|| Condition::ResourceConstraint.into())
        };
        shown.boxed()
    }
}
