//! The hosts, features and credentials of the test server.

use super::*;

/// Answers `<ask xmlns='test'/>` with the sender's relation to the addressee.
struct SenderRelationFeature;

struct SenderRelationRequest;

impl IqRequest for SenderRelationRequest {
    const NAME: &'static str = "ask";
    const NAMESPACE: &'static str = "test";

    fn parse(_: IqMethod, _: &Element) -> Result<Self, StanzaError> {
        Ok(Self)
    }
}

impl IqHandler for SenderRelationFeature {
    type Request = SenderRelationRequest;
    const SCOPE: IqHandlerScope = IqHandlerScope {
        host: true,
        account: Some(SenderRelationToAccount::Stranger),
    };

    fn handle(&self, _: SenderRelationRequest, context: IqContext<'_>) -> IqAnswer {
        let relation = match context.addressee {
            IqAddressee::Host => "host",
            IqAddressee::Account(_, SenderRelationToAccount::Own) => "own",
            IqAddressee::Account(_, SenderRelationToAccount::Subscriber) => "subscriber",
            IqAddressee::Account(_, SenderRelationToAccount::Stranger) => {
                return IqAnswer::Now(Err(Condition::ServiceUnavailable.into()));
            }
        };
        IqAnswer::Now(Ok(Some(Element::new(relation, "test"))))
    }
}

impl Feature for SenderRelationFeature {
    fn spec(&self) -> FeatureSpec {
        FeatureSpec::EMPTY
    }

    fn install(self: Box<Self>, registry: &mut FeatureRegistry) {
        registry.iq(*self);
    }
}

/// The hosts, with archives or without.
pub(super) fn hosts(archive: bool) -> VirtualHosts {
    let host = |name: &str, anonymous| VirtualHost {
        anonymous,
        archive: archive && !anonymous,
        ..VirtualHost::new(bare(name))
    };
    VirtualHosts::new([host("example.com", false), host("guests.example.com", true)])
}

pub(super) fn features(more: impl IntoIterator<Item = Box<dyn Feature>>) -> InstalledFeatures {
    let mut registry = FeatureRegistry::new();
    registry.install(Box::new(SenderRelationFeature));
    for feature in more {
        registry.install(feature);
    }
    registry.freeze().unwrap()
}

pub(super) fn credentials() -> ScramCredentials {
    let keys = || ScramKeys {
        salt: vec![],
        iterations: 1,
        stored_key: vec![],
        server_key: vec![],
    };
    ScramCredentials {
        sha1: keys(),
        sha256: keys(),
        sha512: keys(),
    }
}
