//! XEP-0356: Privileged Entity: IQ requests that a component makes on behalf of an account (§5).
//!
//! Roster and message privileges are implemented in `rookery_accounts`, because they need no handler of this crate.

use futures_util::FutureExt;
use rookery_extension::{
    Feature, FeatureRegistry, FeatureSpec, IqAddressee, IqAnswer, IqAnswerWithActions, IqContext,
    IqHandler, IqHandlerScope, IqMethod, IqRequest, PRIVILEGE, SenderRelationToAccount,
    SupportStatus, SupportedStandard,
};
use rookery_stanza::payload::forwarded::ForwardedStanza;
use rookery_stanza::{BareJid, Condition, IqType, Jid, Stanza, StanzaError, ns};
use rookery_xml::Element;

/// Handles requests from components that act for accounts.
#[derive(Debug)]
pub struct PrivilegedEntityFeature;

/// A component's request on behalf of an account.
pub struct PrivilegedIqRequest {
    method: IqMethod,
    id: String,
    from: Option<Jid>,
    to: Option<Jid>,
    payload: Element,
}

impl Feature for PrivilegedEntityFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec {
            name: "privileged_entity",
            source: file!(),
            standards: &[SupportedStandard {
                document: "XEP-0356",
                title: "Privileged Entity",
                version: "0.4.1",
                status: SupportStatus::Partial,
                note: "Components get no access to presence. An IQ request on behalf of an account must be addressed to that same account.",
            }],
            ..FeatureSpec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.iq(*self);
    }
}

impl IqHandler for PrivilegedEntityFeature {
    type Request = PrivilegedIqRequest;
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: false,
        account: Some(SenderRelationToAccount::Stranger),
    };

    fn handle(&self, request: PrivilegedIqRequest, context: IqContext<'_>) -> IqAnswer {
        let account = context.account.jid;
        let privileges = context.host.privileges(context.from);
        let namespace = request.payload.namespace();
        let may = privileges.is_some_and(|it| it.iq_namespaces.iter().any(|it| it == namespace));
        let is_own = |jid: &Option<Jid>| jid.as_ref().is_none_or(|it| it == account.as_jid());
        if !may || !is_own(&request.from) || request.method != context.method {
            return IqAnswer::Now(Err(Condition::Forbidden.into()));
        }
        if !is_own(&request.to) {
            return IqAnswer::Now(Err(Condition::FeatureNotImplemented.into()));
        }
        let addressee = IqAddressee::Account(account.clone(), SenderRelationToAccount::Own);
        let inner = IqContext {
            from: account.as_jid(),
            addressee: &addressee,
            ..context
        };
        let answer = context.features.answer(&request.payload, inner);
        let unknown = || IqAnswer::Now(Err(Condition::ServiceUnavailable.into()));
        forwarded(answer.unwrap_or_else(unknown), account.clone(), request.id)
    }
}

/// Wraps the answer to an IQ that a component sent on an account's behalf, so that it can be forwarded to the
/// component.
fn forwarded(answer: IqAnswer, account: BareJid, id: String) -> IqAnswer {
    match answer {
        IqAnswer::Now(answer) => IqAnswer::Now(Ok(Some(wrapped(&account, &id, answer)))),
        IqAnswer::Later(answer) => {
            let wrapped = answer.map(move |answer| Ok(Some(wrapped(&account, &id, answer))));
            IqAnswer::Later(wrapped.boxed())
        }
        IqAnswer::Ordered(outcome) => {
            let wrapped = outcome.map(move |outcome| IqAnswerWithActions {
                answer: Ok(Some(wrapped(&account, &id, outcome.answer))),
                ..outcome
            });
            IqAnswer::Ordered(wrapped.boxed())
        }
        // Components may not make queries that stream result messages, such as MAM queries.
        IqAnswer::Results(_) => IqAnswer::Now(Err(Condition::Forbidden.into())),
        IqAnswer::Offline(answer) => {
            IqAnswer::Offline(Box::new(|offline| forwarded(answer(offline), account, id)))
        }
    }
}

/// Builds the IQ reply as if the account itself had sent the request, and wraps it in
/// `<privilege/>` and `<forwarded/>` for the component.
fn wrapped(account: &BareJid, id: &str, answer: Result<Option<Element>, StanzaError>) -> Element {
    let own = account.to_jid();
    let request = Stanza::iq(IqType::Get, id)
        .with_from(own.clone())
        .with_to(own);
    let answer = match answer {
        Ok(payload) => request.result_reply(payload),
        Err(error) => request.error_reply(&error).unwrap_or(request),
    };
    let forwarded = Element::new(ForwardedStanza::NAME, ns::FORWARD);
    let forwarded = match answer.to_element() {
        Ok(answer) => forwarded.with_child(answer),
        Err(_) => forwarded,
    };
    Element::new("privilege", PRIVILEGE).with_child(forwarded)
}

impl IqRequest for PrivilegedIqRequest {
    const NAME: &'static str = "privileged_iq";
    const NAMESPACE: &'static str = PRIVILEGE;

    fn parse(_: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        let iq = payload
            .child("iq", ns::CLIENT)
            .ok_or(Condition::Forbidden)?;
        let method = match iq.attribute("type") {
            Some("get") => IqMethod::Get,
            Some("set") => IqMethod::Set,
            _ => return Err(Condition::BadRequest.into()),
        };
        let address = |name| iq.attribute(name).map(Jid::parse).transpose();
        let malformed = |_| StanzaError::from(Condition::JidMalformed);
        let mut payloads = iq.children().cloned();
        let inner = payloads.next().ok_or(Condition::BadRequest)?;
        Ok(Self {
            method,
            id: iq.attribute("id").unwrap_or_default().to_owned(),
            from: address("from").map_err(malformed)?,
            to: address("to").map_err(malformed)?,
            payload: inner,
        })
    }
}
