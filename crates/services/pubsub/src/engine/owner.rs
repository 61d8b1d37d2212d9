//! Requests of a pubsub node's owner: configure, delete, purge, manage affiliations and subscriptions (XEP-0060 §8).

use rookery_stanza::payload::data_form::{DataForm, FormType};
use rookery_stanza::{BareJid, Condition, Jid, StanzaError};
use rookery_xml::Element;

use super::change::{PubsubItemsChange, PubsubNodeChange};
use super::subscribe::AUTHORIZATION;
use super::{PubsubAction, PubsubRequestProcessor};
use crate::access::PubsubRequester;
use crate::affiliation::PubsubAffiliation;
use crate::configuration::PubsubNodeConfig;
use crate::error::{specific, unsupported};
use crate::node::PubsubNode;
use crate::request::ParsedPubsubOwnerRequest;
use crate::subscription::PubsubSubscription;
use crate::{EVENT, OWNER};

// === impl PubsubRequestProcessor ===

impl PubsubRequestProcessor<'_> {
    pub(super) fn owner_request(
        &self,
        request: ParsedPubsubOwnerRequest,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        match request {
            ParsedPubsubOwnerRequest::Defaults => {
                let form = PubsubNodeConfig::new(self.profile).form(FormType::Form);
                let default = Element::new("default", OWNER).with_child(form.to_element());
                Ok(answer(default))
            }
            ParsedPubsubOwnerRequest::Configuration(name) => {
                let node = self.owned(&name, requester)?;
                let form = node.configuration.form(FormType::Form).to_element();
                Ok(answer(list("configure", &name).with_child(form)))
            }
            ParsedPubsubOwnerRequest::Configure(name, form) => {
                self.configure(&name, &form, requester)
            }
            ParsedPubsubOwnerRequest::Delete(name, redirect) => {
                self.delete(&name, redirect, requester)
            }
            ParsedPubsubOwnerRequest::Purge(name) => self.purge(&name, requester),
            ParsedPubsubOwnerRequest::Affiliations(name) => {
                let node = self.owned(&name, requester)?;
                let mut people: Vec<(String, PubsubAffiliation)> = Vec::new();
                if self.profile == crate::PubsubServiceKind::Personal {
                    people.push((self.address.to_string(), PubsubAffiliation::Owner));
                }
                let others = node.affiliations.iter();
                people.extend(others.map(|(jid, it)| (jid.to_string(), *it)));
                let people = people.into_iter().map(|(jid, it)| {
                    Element::new("affiliation", OWNER)
                        .with_attribute("jid", jid)
                        .with_attribute("affiliation", it.as_str())
                });
                Ok(answer(
                    people.fold(list("affiliations", &name), Element::with_child),
                ))
            }
            ParsedPubsubOwnerRequest::Subscriptions(name) => {
                let node = self.owned(&name, requester)?;
                let people = node.subscriptions.iter().filter(|it| !it.pending);
                let people = people.map(|it| {
                    Element::new("subscription", OWNER)
                        .with_attribute("jid", it.jid.to_string())
                        .with_attribute("subscription", it.state())
                });
                Ok(answer(
                    people.fold(list("subscriptions", &name), Element::with_child),
                ))
            }
            ParsedPubsubOwnerRequest::SetAffiliations(name, people) => {
                self.set_affiliations(&name, people, requester)
            }
            ParsedPubsubOwnerRequest::SetSubscriptions(name, people) => {
                self.set_subscriptions(&name, people, requester)
            }
        }
    }

    fn owned(
        &self,
        name: &str,
        requester: &PubsubRequester<'_>,
    ) -> Result<&PubsubNode, StanzaError> {
        let node = self.node(name)?;
        requester.must_own(node)?;
        Ok(node)
    }

    /// Creates a change that stores the pubsub node's new configuration, affiliations and subscriptions.
    fn reconfigure(&self, name: &str, node: PubsubNode) -> PubsubNodeChange {
        let mut change = self.change(name, node);
        change.is_reconfigured = true;
        change
    }

    /// Applies a submitted configuration form (§8.2.4).
    fn configure(
        &self,
        name: &str,
        form: &DataForm,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        let node = self.owned(name, requester)?;
        if form.form_type == FormType::Cancel {
            return Ok(PubsubAction::Answer(None));
        }
        let mut node = node.clone();
        self.configure_node(&mut node, form)?;
        if node.configuration.send_last() == crate::SendLastItemPolicy::Never {
            node.last = None;
        }
        let mut notices = Vec::new();
        if node.configuration.is_enabled("notify_config") {
            let mut changed =
                Element::new("configuration", EVENT).with_attribute("node", name.to_owned());
            if node.configuration.is_enabled("deliver_payloads") {
                changed.push(node.configuration.form(FormType::Result).to_element());
            }
            notices = self.broadcast(changed, &node);
        }
        let mut change = self.reconfigure(name, node);
        change.items = PubsubItemsChange::Trim;
        change.notices = notices;
        Ok(PubsubAction::Change(Box::new(change)))
    }

    /// Deletes a node (§8.4).
    fn delete(
        &self,
        name: &str,
        redirect: Option<Box<str>>,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        let node = self.owned(name, requester)?;
        let mut deleted = Element::new("delete", EVENT).with_attribute("node", name.to_owned());
        if let Some(uri) = redirect {
            let redirect = Element::new("redirect", EVENT).with_attribute("uri", uri.to_string());
            deleted.push(redirect);
        }
        let mut change = self.change(name, node.clone());
        change.node = None;
        if node.configuration.is_enabled("notify_delete") {
            change.notices = self.broadcast(deleted, node);
        }
        Ok(PubsubAction::Change(Box::new(change)))
    }

    /// Purges all items of a node (§8.5).
    fn purge(
        &self,
        name: &str,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        let node = self.owned(name, requester)?;
        if !node.configuration.is_enabled("persist_items") {
            return Err(unsupported("persistent-items"));
        }
        let purged = Element::new("purge", EVENT).with_attribute("node", name.to_owned());
        let mut change = self.change(name, node.clone());
        change.items = PubsubItemsChange::Clear;
        change.notices = self.broadcast(purged, node);
        Ok(PubsubAction::Change(Box::new(change)))
    }

    /// Modifies affiliations (§8.9.2).
    fn set_affiliations(
        &self,
        name: &str,
        people: Vec<(Jid, Box<str>)>,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        let mut node = self.owned(name, requester)?.clone();
        for (jid, wanted) in people {
            let affiliation = PubsubAffiliation::from_name(&wanted);
            if affiliation.is_none() && *wanted != *"none" {
                return Err(Condition::BadRequest.into());
            }
            node.set_affiliation(jid.bare(), affiliation);
        }
        // §8.9.2.4: a node must keep an owner.
        if self.profile == crate::PubsubServiceKind::Shared && node.owners().next().is_none() {
            return Err(Condition::NotAcceptable.into());
        }
        if node.affiliations.len() > self.limits.affiliates_or_subscribers {
            return Err(Condition::PolicyViolation.into());
        }
        let is_outcast = |jid: &Jid| node.affiliation(jid) == Some(PubsubAffiliation::Outcast);
        let (gone, left): (Vec<_>, Vec<_>) =
            (node.subscriptions.iter().cloned()).partition(|it| is_outcast(&it.jid));
        let told = gone
            .iter()
            .filter_map(|it| self.notify_state(name, &it.jid, "none"));
        let notices = told.collect();
        node.subscriptions = left;
        let mut change = self.reconfigure(name, node);
        change.notices = notices;
        Ok(PubsubAction::Change(Box::new(change)))
    }

    /// Modifies subscriptions (§8.8.2).
    fn set_subscriptions(
        &self,
        name: &str,
        people: Vec<(Jid, Box<str>)>,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        let mut node = self.owned(name, requester)?.clone();
        let mut notices = Vec::new();
        for (jid, state) in people {
            let is_subscribed = match &*state {
                "subscribed" => true,
                "none" => false,
                _ => return Err(Condition::NotAcceptable.into()),
            };
            let earlier = node.subscription(&jid).map(|it| !it.pending);
            if is_subscribed && node.affiliation(&jid) == Some(PubsubAffiliation::Outcast) {
                return Err(Condition::NotAcceptable.into());
            }
            if earlier == Some(is_subscribed) || (earlier.is_none() && !is_subscribed) {
                continue;
            }
            node.subscriptions.retain(|it| it.jid != jid);
            notices.extend(self.notify_state(name, &jid, &state));
            if is_subscribed {
                let (subscribed, pending) = (jid.clone(), false);
                node.subscriptions.push(PubsubSubscription { jid, pending });
                notices.extend(self.last_item_for_subscriber(name, &node, &subscribed));
            }
        }
        if node.subscriptions.len() > self.limits.affiliates_or_subscribers {
            return Err(specific(
                Condition::PolicyViolation,
                "too-many-subscriptions",
            ));
        }
        let mut change = self.reconfigure(name, node);
        change.notices = notices;
        Ok(PubsubAction::Change(Box::new(change)))
    }

    /// Handles an owner's decision on a pending subscription (§8.6). Returns `None` if the form is not such a
    /// decision, or changes nothing.
    pub fn approval(
        &self,
        form: &DataForm,
        requester: &PubsubRequester<'_>,
    ) -> Option<PubsubAction> {
        if form.form_type != FormType::Submit || form.kind() != Some(AUTHORIZATION) {
            return None;
        }
        let name = form.value("pubsub#node")?;
        let jid = Jid::parse(form.value("pubsub#subscriber_jid")?).ok()?;
        let is_pending = self.nodes.get(name)?.subscription(&jid)?.pending;
        let state = if form.field("pubsub#allow")?.boolean()? {
            "subscribed"
        } else {
            "none"
        };
        let people = vec![(jid, state.into())];
        is_pending.then(|| self.set_subscriptions(name, people, requester).ok())?
    }
}

fn answer(content: Element) -> PubsubAction {
    PubsubAction::Answer(Some(Element::new("pubsub", OWNER).with_child(content)))
}

fn list(what: &'static str, node: &str) -> Element {
    Element::new(what, OWNER).with_attribute("node", node.to_owned())
}

// === impl PubsubNode ===

impl PubsubNode {
    /// Sets or removes an affiliation.
    fn set_affiliation(&mut self, jid: BareJid, affiliation: Option<PubsubAffiliation>) {
        self.affiliations.retain(|(other, _)| *other != jid);
        self.affiliations.extend(affiliation.map(|it| (jid, it)));
    }
}
