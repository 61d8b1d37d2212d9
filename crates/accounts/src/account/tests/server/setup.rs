//! The hosts, features and credentials of the test server.

use super::*;

/// Answers `<ask xmlns='test'/>` with the sender's relation to the addressee.
struct RelationEcho;

struct AskRequest;

impl IqRequest for AskRequest {
    const NAME: &'static str = "ask";
    const NAMESPACE: &'static str = "test";

    fn parse(_: IqMethod, _: &Element) -> Result<Self, StanzaError> {
        Ok(Self)
    }
}

impl IqHandler for RelationEcho {
    type Request = AskRequest;
    const SCOPE: Scope = Scope {
        host: true,
        account: Some(Relation::Stranger),
    };

    fn handle(&self, _: AskRequest, context: IqContext<'_>) -> Answer {
        let relation = match context.addressee {
            Addressee::Host => "host",
            Addressee::Account(_, Relation::Own) => "own",
            Addressee::Account(_, Relation::Subscriber) => "subscriber",
            Addressee::Account(_, Relation::Stranger) => {
                return Answer::Now(Err(Condition::ServiceUnavailable.into()));
            }
        };
        Answer::Now(Ok(Some(Element::new(relation, "test"))))
    }
}

impl Feature for RelationEcho {
    fn spec(&self) -> Spec {
        Spec::EMPTY
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.iq(*self);
    }
}

/// The hosts, with archives or without.
pub(super) fn hosts(archive: bool) -> Hosts {
    let host = |name: &str, anonymous| Host {
        anonymous,
        archive: archive && !anonymous,
        ..Host::new(bare(name))
    };
    Hosts::new([host("example.com", false), host("guests.example.com", true)])
}

pub(super) fn features(more: impl IntoIterator<Item = Box<dyn Feature>>) -> Features {
    let mut registry = Registry::new();
    registry.install(Box::new(RelationEcho));
    for feature in more {
        registry.install(feature);
    }
    registry.freeze().unwrap()
}

pub(super) fn credentials() -> Credentials {
    let keys = || ScramKeys {
        salt: vec![],
        iterations: 1,
        stored_key: vec![],
        server_key: vec![],
    };
    Credentials {
        sha1: keys(),
        sha256: keys(),
        sha512: keys(),
    }
}
