//! XEP-0494: Client Access Management.
//!
//! Lets a user list the clients that have access to the account, and revoke that access. Clients that identify
//! themselves in SASL2 (XEP-0388) are remembered (`[auth.clients]`); others are listed only while they have a
//! session.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use futures_util::FutureExt;
use rookery_auth::{ClientRegistry, KnownClient, RevokeClientAccessResult};
use rookery_delivery::SessionCloseReason;
use rookery_extension::{
    Feature, FeatureAction, FeatureRegistry, FeatureSpec, IqAnswer, IqAnswerWithActions, IqContext,
    IqHandler, IqHandlerScope, IqMethod, IqRequest, SenderRelationToAccount, SupportStatus,
    SupportedStandard,
};
use rookery_stanza::{BareJid, ClientId, Condition, StanzaError, date};
use rookery_xml::Element;

use crate::FeatureDependencies;
use rookery_storage::records::to_stanza_error;

/// The namespace of XEP-0494: Client Access Management.
const NAMESPACE: &str = "urn:xmpp:cam:0";
/// Only the account's owner may list or revoke its clients (§"Security Considerations").
const SCOPE: IqHandlerScope = IqHandlerScope {
    host: false,
    account: Some(SenderRelationToAccount::Own),
};

/// Lists clients and revokes their access.
#[derive(Debug)]
pub struct ClientAccessFeature {
    clients: Option<ClientRegistry>,
}

/// Requests the list of clients (§"Listing clients").
#[derive(Debug)]
pub struct ListClientsRequest;

/// Revokes one client's access (§"Revoking access").
#[derive(Debug)]
pub struct RevokeClientRequest {
    id: String,
}

#[derive(Debug)]
struct ListClientsHandler(ClientRegistry);

#[derive(Debug)]
struct RevokeClientHandler(ClientRegistry);

/// The sessions of an account at the time of a request.
#[derive(Debug, Default)]
struct ConnectedClients {
    /// The connected clients that identified themselves in SASL2.
    clients: BTreeSet<ClientId>,
    /// Resources of the sessions without a client id.
    resources: Vec<String>,
}

// === impl ClientAccessFeature ===

impl ClientAccessFeature {
    pub(crate) fn new(parts: &FeatureDependencies) -> Self {
        Self {
            clients: parts.accounts.clients().cloned(),
        }
    }
}

impl Feature for ClientAccessFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "client_access",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0494",
                title: "Client Access Management",
                version: "0.1.0",
                status: SupportStatus::Complete,
                note: "Last-seen times are accurate to an hour. Clients that do not identify themselves are listed only while connected.",
            }],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        if let Some(clients) = self.clients {
            registry.iq(ListClientsHandler(clients.clone()));
            registry.iq(RevokeClientHandler(clients));
        }
    }
}

// === impl ConnectedClients ===

impl ConnectedClients {
    fn of(context: &IqContext<'_>) -> Self {
        let mut connected = Self::default();
        context.account.sessions.each(&mut |session| {
            if let Some(client) = session.client {
                connected.clients.insert(client);
            } else {
                let resource = session.jid.resource().unwrap_or_default();
                connected.resources.push(resource.to_owned());
            }
        });
        connected
    }

    /// Builds `<clients/>`, most recently seen first.
    fn list(&self, mut known: Vec<KnownClient>) -> Element {
        known.sort_by_key(|client| std::cmp::Reverse(client.last_seen));
        let mut list = Element::new("clients", NAMESPACE);
        for client in known {
            let connected = self.clients.contains(&client.id);
            list.push(describe_client(&client, connected));
        }
        for resource in &self.resources {
            let id = format!("/{resource}");
            let auth = auth(&["password"]);
            list.push(with_permissions(element(&id, true), auth));
        }
        list
    }
}

/// Builds the `<client/>` element that describes a known client.
fn describe_client(client: &KnownClient, connected: bool) -> Element {
    let id = client.id.to_string();
    let time = |name, seconds: u64| {
        let millis = i64::try_from(seconds.saturating_mul(1000)).unwrap_or(i64::MAX);
        Element::new(name, NAMESPACE).with_text(date::format(millis))
    };
    let methods = [
        ("password", client.knows_password),
        ("fast", client.has_token),
    ];
    let methods: Vec<_> = methods
        .into_iter()
        .filter_map(|(name, has)| has.then_some(name))
        .collect();
    let seen = element(&id, connected)
        .with_child(time("first-seen", client.first_seen))
        .with_child(time("last-seen", client.last_seen));
    let mut described = with_permissions(seen, auth(&methods));
    let names = [("software", &client.software), ("device", &client.device)];
    let mut agent = Element::new("user-agent", NAMESPACE);
    for (name, text) in names {
        if let Some(text) = text {
            agent.push(Element::new(name, NAMESPACE).with_text(text));
        }
    }
    if agent.children().next().is_some() {
        described.push(agent);
    }
    described
}

fn element(id: &str, connected: bool) -> Element {
    Element::new("client", NAMESPACE)
        .with_attribute("connected", connected.to_string())
        .with_attribute("id", id.to_owned())
        .with_attribute("type", "session")
}

/// Builds `<auth/>` with the client's authentication methods.
fn auth(methods: &[&'static str]) -> Element {
    let auth = Element::new("auth", NAMESPACE);
    methods.iter().fold(auth, |auth, method| {
        auth.with_child(Element::new(*method, NAMESPACE))
    })
}

/// Adds `<auth/>` and `<permission/>` to a `<client/>` element. Every client's permission is
/// `unrestricted`.
fn with_permissions(client: Element, auth: Element) -> Element {
    let permission = Element::new("permission", NAMESPACE).with_attribute("status", "unrestricted");
    client.with_child(auth).with_child(permission)
}

/// The error for revoking a client that knows the password. Only a password change can lock that client out.
fn password_reset_required() -> StanzaError {
    let reason = Element::new("password-reset-required", NAMESPACE);
    StanzaError::new(Condition::ServiceUnavailable).with_application(reason)
}

// === impl ListClientsHandler ===

impl IqHandler for ListClientsHandler {
    type Request = ListClientsRequest;
    const SCOPE: IqHandlerScope = SCOPE;

    fn handle(&self, ListClientsRequest: ListClientsRequest, context: IqContext<'_>) -> IqAnswer {
        let (clients, account) = (self.0.clone(), context.account.jid.clone());
        let connected = ConnectedClients::of(&context);
        let list = async move {
            let known = clients.list(&account).await;
            let known = known.map_err(|error| to_stanza_error(&error))?;
            Ok(Some(connected.list(known)))
        };
        IqAnswer::Later(list.boxed())
    }
}

impl IqHandler for RevokeClientHandler {
    type Request = RevokeClientRequest;
    const SCOPE: IqHandlerScope = SCOPE;

    fn handle(
        &self,
        RevokeClientRequest { id }: RevokeClientRequest,
        context: IqContext<'_>,
    ) -> IqAnswer {
        let connected = ConnectedClients::of(&context);
        if let Some(resource) = id.strip_prefix('/')
            && connected.resources.iter().any(|one| one == resource)
        {
            return IqAnswer::Now(Err(password_reset_required()));
        }
        let Ok(id) = id.parse() else {
            return IqAnswer::Now(Err(Condition::ItemNotFound.into()));
        };
        let (clients, account) = (self.0.clone(), context.account.jid.clone());
        IqAnswer::Ordered(async move { revoke(&clients, &account, id).await }.boxed())
    }
}

/// Revokes access. Ends the client's sessions after the reply, because one of them may be the requester.
async fn revoke(clients: &ClientRegistry, account: &BareJid, id: ClientId) -> IqAnswerWithActions {
    let answer = match clients.revoke(account, id).await {
        Ok(RevokeClientAccessResult::Done) => Ok(None),
        Ok(RevokeClientAccessResult::Unknown) => Err(Condition::ItemNotFound.into()),
        Ok(RevokeClientAccessResult::KnowsPassword) => Err(password_reset_required()),
        Err(error) => Err(to_stanza_error(&error)),
    };
    let ends = answer.is_ok();
    let mut outcome = IqAnswerWithActions::from(answer);
    if ends {
        outcome.after.push(FeatureAction::EndClientSessions(
            id,
            SessionCloseReason::NotAuthorized,
        ));
    }
    outcome
}

// === impl ListClientsRequest ===

impl IqRequest for ListClientsRequest {
    const NAME: &'static str = "list";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, _payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Get)?;
        Ok(Self)
    }
}

impl IqRequest for RevokeClientRequest {
    const NAME: &'static str = "revoke";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Set)?;
        let id = payload.attribute("id").ok_or(Condition::BadRequest)?;
        Ok(Self { id: id.to_owned() })
    }
}
