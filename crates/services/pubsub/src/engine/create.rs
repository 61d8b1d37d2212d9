//! Creates pubsub nodes (XEP-0060 §8.1).

use rookery_stanza::payload::data_form::DataForm;
use rookery_stanza::{Condition, StanzaError};
use rookery_xml::Element;

use super::{PubsubAction, PubsubRequestProcessor};
use crate::PUBSUB;
use crate::access::PubsubRequester;
use crate::configuration::{PubsubServiceKind, refuse_unsupported_options};
use crate::error::specific;
use crate::node::PubsubNode;
use crate::setting::UNLISTED;

// === impl PubsubRequestProcessor ===

impl PubsubRequestProcessor<'_> {
    pub(super) fn create(
        &self,
        name: Option<Box<str>>,
        form: Option<&DataForm>,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        if !requester.may_create {
            return Err(Condition::Forbidden.into());
        }
        let is_named = name.is_some();
        let name = name.unwrap_or_else(|| self.id_prefix.into());
        if self.nodes.get(&name).is_some() {
            return Err(Condition::Conflict.into());
        }
        let mut node = self.new_node(requester, form)?;
        if let Some(form) = form {
            self.configure_node(&mut node, form)?;
        }
        let mut change = self.change(&name, node);
        change.is_reconfigured = true;
        if !is_named {
            let create = Element::new("create", PUBSUB).with_attribute("node", name.to_string());
            change.answer = Some(Element::new("pubsub", PUBSUB).with_child(create));
        }
        Ok(PubsubAction::Change(Box::new(change)))
    }

    /// Creates a node with the default configuration, unless the node limit is reached. A shared node is unlisted, unless
    /// the creator's `form` chooses who may read it.
    pub(super) fn new_node(
        &self,
        requester: &PubsubRequester<'_>,
        form: Option<&DataForm>,
    ) -> Result<PubsubNode, StanzaError> {
        if self.nodes.len() >= self.limits.nodes {
            return Err(specific(Condition::Conflict, "max-nodes-exceeded"));
        }
        let mut node = PubsubNode::new(self.profile, requester.jid.bare(), self.now);
        let is_chosen = form.is_some_and(|it| it.field("pubsub#access_model").is_some());
        if self.profile == PubsubServiceKind::Shared && !is_chosen {
            node.configuration.set_stored(UNLISTED, vec!["1".into()]);
        }
        Ok(node)
    }

    /// Applies a configuration form to a node.
    pub(super) fn configure_node(
        &self,
        node: &mut PubsubNode,
        form: &DataForm,
    ) -> Result<(), StanzaError> {
        refuse_unsupported_options(form)?;
        let refused = |field: String| {
            let error = StanzaError::new(Condition::NotAcceptable);
            error.with_text(format!("invalid value for field {field}"))
        };
        node.configuration.set(form, self.limits).map_err(refused)?;
        self.check_access(&node.configuration)
    }
}
