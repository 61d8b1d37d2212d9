//! XEP-0163 §6: service discovery of an account's nodes.

use futures_util::FutureExt;
use rookery_extension::{AccountNodes, Answer, IqContext};
use rookery_pubsub::Work;
use rookery_xml::Element;

use super::{PersonalEventing, asker};

// === impl PersonalEventing ===

impl AccountNodes for PersonalEventing {
    fn list(&self, context: &IqContext<'_>) -> Vec<Element> {
        let asker = asker(context);
        self.look(context.account, |service| service.node_items(&asker))
    }

    fn info(&self, node: &str, context: &IqContext<'_>) -> Option<Answer> {
        let asker = asker(context);
        self.look(context.account, |service| {
            service.nodes.get(node)?;
            Some(Answer::Now(service.node_info(node, &asker).map(Some)))
        })
    }

    fn items(&self, node: &str, context: &IqContext<'_>) -> Option<Answer> {
        let asker = asker(context);
        self.look(context.account, |service| {
            service.nodes.get(node)?;
            Some(match service.item_names(node, &asker) {
                Ok(Work::Read(reading)) => {
                    let records = self.records.clone();
                    Answer::Later(async move { reading.perform(&records).await }.boxed())
                }
                Ok(_) => Answer::Now(Ok(None)),
                Err(error) => Answer::Now(Err(error)),
            })
        })
    }
}
