//! XEP-0163 §6: service discovery of an account's nodes.

use futures_util::FutureExt;
use rookery_extension::{AccountDiscoNodes, IqAnswer, IqContext};
use rookery_pubsub::PubsubAction;
use rookery_xml::Element;

use super::{PepFeature, requester};

// === impl PepFeature ===

impl AccountDiscoNodes for PepFeature {
    fn list(&self, context: &IqContext<'_>) -> Vec<Element> {
        let asker = requester(context);
        self.with_service(context.account, |service| service.node_items(&asker))
    }

    fn info(&self, node: &str, context: &IqContext<'_>) -> Option<IqAnswer> {
        let asker = requester(context);
        self.with_service(context.account, |service| {
            service.nodes.get(node)?;
            Some(IqAnswer::Now(service.node_info(node, &asker).map(Some)))
        })
    }

    fn items(&self, node: &str, context: &IqContext<'_>) -> Option<IqAnswer> {
        let asker = requester(context);
        self.with_service(context.account, |service| {
            service.nodes.get(node)?;
            Some(match service.item_names(node, &asker) {
                Ok(PubsubAction::Read(reading)) => {
                    let records = self.records.clone();
                    IqAnswer::Later(async move { reading.perform(&records).await }.boxed())
                }
                Ok(_) => IqAnswer::Now(Ok(None)),
                Err(error) => IqAnswer::Now(Err(error)),
            })
        })
    }
}
