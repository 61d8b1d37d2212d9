//! Parses pubsub requests (XEP-0060 §5 to §8).

use std::collections::BTreeSet;

use rookery_stanza::payload::data_form::{DataForm, FormType, MalformedForm};
use rookery_stanza::payload::result_set::ResultSetRequest;
use rookery_stanza::{Condition, Jid, StanzaError};
use rookery_xml::Element;

use crate::configuration::refuse_unsupported_options;
use crate::error::specific;
use crate::{OWNER, PUBSUB};

/// Maximum size of a node name or item id, the same as for the parts of a JID.
pub(crate) const MAX_NAME_BYTES: usize = 1023;

/// A request in the `pubsub` namespace.
#[derive(Clone, Debug, PartialEq)]
pub enum ParsedPubsubRequest {
    /// §6.5: retrieve the items of a node.
    Items {
        /// The node's name.
        node: Box<str>,
        /// If not empty, only the items with these ids.
        ids: Vec<Box<str>>,
        /// Only this many of the newest items (`max_items`).
        newest: Option<u32>,
        /// The requested page.
        page: ResultSetRequest,
    },
    /// §5.6: list the requester's subscriptions, to all nodes or to the named one.
    Subscriptions(Option<Box<str>>),
    /// §5.7: list the requester's affiliations, with all nodes or with the named one.
    Affiliations(Option<Box<str>>),
    /// §7.1: publish an item.
    Publish {
        /// The node's name.
        node: Box<str>,
        /// The item's optional id and its payloads. `None` if the request has no item, so that only
        /// a notification is sent.
        item: Option<(Option<Box<str>>, Vec<Element>)>,
        /// The publish options: preconditions on the node's configuration (§7.1.5).
        options: Option<DataForm>,
    },
    /// §7.2: retract items, all or none (§"Batch Processing").
    Retract {
        /// The node's name.
        node: Box<str>,
        /// The items' ids.
        ids: Vec<Box<str>>,
        /// Whether to notify subscribers regardless of the node's configuration.
        notify: bool,
    },
    /// §6.1: subscribe a JID to a node.
    Subscribe(Box<str>, Jid),
    /// §6.2: unsubscribe a JID from a node.
    Unsubscribe(Box<str>, Jid),
    /// §8.1: create a node, with an optional name and configuration.
    Create(Option<Box<str>>, Option<DataForm>),
}

/// A request in the `pubsub#owner` namespace (§8).
#[derive(Clone, Debug, PartialEq)]
pub enum ParsedPubsubOwnerRequest {
    /// §8.2.1: get a node's configuration form.
    Configuration(Box<str>),
    /// §8.3: get the default configuration.
    Defaults,
    /// §8.2.4: submit a node's configuration.
    Configure(Box<str>, DataForm),
    /// §8.4: delete a node, with an optional redirect URI.
    Delete(Box<str>, Option<Box<str>>),
    /// §8.5: purge all items.
    Purge(Box<str>),
    /// §8.9.1: list the affiliations.
    Affiliations(Box<str>),
    /// §8.9.2: set the affiliations of these JIDs.
    SetAffiliations(Box<str>, Vec<(Jid, Box<str>)>),
    /// §8.8.1: list the subscriptions.
    Subscriptions(Box<str>),
    /// §8.8.2: set the subscription states of these JIDs.
    SetSubscriptions(Box<str>, Vec<(Jid, Box<str>)>),
}

// === impl ParsedPubsubRequest ===

impl ParsedPubsubRequest {
    /// The node that the request names, if any.
    pub fn node(&self) -> Option<&str> {
        match self {
            Self::Items { node, .. }
            | Self::Publish { node, .. }
            | Self::Retract { node, .. }
            | Self::Subscribe(node, _)
            | Self::Unsubscribe(node, _) => Some(node),
            Self::Subscriptions(node) | Self::Affiliations(node) | Self::Create(node, _) => {
                node.as_deref()
            }
        }
    }

    /// Reads the `<pubsub/>` of an IQ get (`is_get`) or set.
    ///
    /// # Errors
    /// The request is malformed or unsupported; the condition is the one that XEP-0060 specifies.
    pub fn parse(is_get: bool, pubsub: &Element) -> Result<Self, StanzaError> {
        let mut children = pubsub.children().filter(|it| it.namespace() == PUBSUB);
        let first = children.next().ok_or(Condition::BadRequest)?;
        let some_node = || first.attribute("node").map(name).transpose();
        Ok(match (is_get, first.name()) {
            (true, "items") => Self::items(first, pubsub)?,
            (true, "subscriptions") => Self::Subscriptions(some_node()?),
            (true, "affiliations") => Self::Affiliations(some_node()?),
            (false, "publish") => Self::publish(first, node_options(pubsub)?)?,
            (false, "retract") => Self::Retract {
                node: node(first)?,
                ids: retracted(first)?,
                notify: matches!(first.attribute("notify"), Some("1" | "true")),
            },
            (false, "subscribe") if pubsub.child("options", PUBSUB).is_some() => {
                return Err(crate::error::unsupported("subscription-options"));
            }
            (false, "subscribe") => Self::Subscribe(node(first)?, subscriber(first)?),
            (false, "unsubscribe") => Self::Unsubscribe(node(first)?, subscriber(first)?),
            (false, "create") => {
                require_leaf(first)?;
                let configure = node_options(pubsub)?;
                let wanted = first.attribute("node").filter(|it| !it.is_empty());
                Self::Create(wanted.map(name).transpose()?, configure)
            }
            (_, "options") => return Err(crate::error::unsupported("subscription-options")),
            (true, "default") => return Err(crate::error::unsupported("retrieve-default-sub")),
            _ => return Err(Condition::BadRequest.into()),
        })
    }

    fn items(items: &Element, pubsub: &Element) -> Result<Self, StanzaError> {
        let ids = named(items, "item").map(|item| item.attribute("id").map(name));
        let ids = ids.map(|id| id.unwrap_or(Err(Condition::BadRequest.into())));
        let newest = items.attribute("max_items").map(str::parse).transpose();
        let page = ResultSetRequest::of(pubsub).map_err(|_| Condition::BadRequest)?;
        Ok(Self::Items {
            node: node(items)?,
            ids: ids.collect::<Result<_, _>>()?,
            newest: newest.map_err(|_| Condition::BadRequest)?,
            page,
        })
    }

    fn publish(publish: &Element, options: Option<DataForm>) -> Result<Self, StanzaError> {
        let mut items = named(publish, "item");
        let item = items.next().map(|item| {
            // COMPAT: an empty id counts as no id.
            let id = item.attribute("id").filter(|id| !id.is_empty());
            let id = id.map(name).transpose()?;
            Ok::<_, StanzaError>((id, item.children().cloned().collect()))
        });
        // §7.1.1: a publish request may contain only one item.
        if items.next().is_some() {
            return Err(Condition::BadRequest.into());
        }
        Ok(Self::Publish {
            node: node(publish)?,
            item: item.transpose()?,
            options,
        })
    }
}

// === impl ParsedPubsubOwnerRequest ===

impl ParsedPubsubOwnerRequest {
    /// The node that the request names, if any.
    pub fn node(&self) -> Option<&str> {
        match self {
            Self::Defaults => None,
            Self::Configuration(node)
            | Self::Configure(node, _)
            | Self::Delete(node, _)
            | Self::Purge(node)
            | Self::Affiliations(node)
            | Self::SetAffiliations(node, _)
            | Self::Subscriptions(node)
            | Self::SetSubscriptions(node, _) => Some(node),
        }
    }

    /// Reads the `<pubsub/>` of an IQ get (`is_get`) or set.
    ///
    /// # Errors
    /// The request is malformed; the condition is the one that XEP-0060 specifies.
    pub fn parse(is_get: bool, pubsub: &Element) -> Result<Self, StanzaError> {
        let mut children = pubsub.children().filter(|it| it.namespace() == OWNER);
        let first = children.next().ok_or(Condition::BadRequest)?;
        Ok(match (is_get, first.name()) {
            (true, "configure") => Self::Configuration(node(first)?),
            (true, "default") => {
                require_leaf(first)?;
                if let Some(form) = DataForm::child_of(first)? {
                    refuse_unsupported_options(&form)?;
                }
                Self::Defaults
            }
            (false, "configure") => {
                let form = DataForm::child_of(first)?.ok_or(MalformedForm)?;
                Self::Configure(node(first)?, form)
            }
            (false, "delete") => {
                let redirect = first.child("redirect", OWNER);
                let redirect = redirect.and_then(|it| it.attribute("uri")).map(Into::into);
                Self::Delete(node(first)?, redirect)
            }
            (false, "purge") => Self::Purge(node(first)?),
            (true, "affiliations") => Self::Affiliations(node(first)?),
            (true, "subscriptions") => Self::Subscriptions(node(first)?),
            (false, "affiliations") => {
                Self::SetAffiliations(node(first)?, parse_jid_states(first, "affiliation")?)
            }
            (false, "subscriptions") => {
                Self::SetSubscriptions(node(first)?, parse_jid_states(first, "subscription")?)
            }
            _ => return Err(Condition::BadRequest.into()),
        })
    }
}

/// Parses a list of JIDs with their new affiliation or state. Entries without one are skipped.
fn parse_jid_states(
    list: &Element,
    what: &'static str,
) -> Result<Vec<(Jid, Box<str>)>, StanzaError> {
    let mut people: Vec<(Jid, Box<str>)> = Vec::new();
    for one in list.children().filter(|it| it.name() == what) {
        let jid = one.attribute("jid").ok_or(Condition::BadRequest)?;
        let jid = Jid::parse(jid).map_err(|_| Condition::BadRequest)?;
        require_storable(&jid)?;
        // §8.9.2.4: a JID must not appear twice.
        if people.iter().any(|(other, _)| *other == jid) {
            return Err(Condition::BadRequest.into());
        }
        if let Some(state) = one.attribute(what) {
            people.push((jid, state.into()));
        }
    }
    Ok(people)
}

/// Refuses a JID with an emoji localpart. One stored record with it makes the whole service unreadable for 0.1.0.
pub(crate) fn require_storable(jid: &Jid) -> Result<(), StanzaError> {
    if jid.has_extended_localpart() {
        return Err(Condition::JidMalformed.into());
    }
    Ok(())
}

fn named<'a>(parent: &'a Element, name: &'static str) -> impl Iterator<Item = &'a Element> {
    parent.children().filter(move |child| child.name() == name)
}

/// Reads the form in the `<publish-options/>` of a publish request (§7.1.5), or the `<configure/>` of a create request
/// (§8.1.3).
///
/// An empty element or a cancelled form selects the default settings. Any other content is refused instead of ignored,
/// because the client may have meant it to restrict access to the node.
fn node_options(pubsub: &Element) -> Result<Option<DataForm>, MalformedForm> {
    let mut wrappers = pubsub.children().filter(|it| {
        matches!(it.name(), "publish-options" | "configure") && it.children().next().is_some()
    });
    let Some(wrapper) = wrappers.next() else {
        return Ok(None);
    };
    let form = DataForm::child_of(wrapper)?.filter(|_| wrappers.next().is_none());
    match form {
        Some(form) if form.form_type == FormType::Submit => Ok(Some(form)),
        Some(form) if form.form_type == FormType::Cancel => Ok(None),
        _ => Err(MalformedForm),
    }
}

/// Reads the required `node` attribute of a request element.
fn node(element: &Element) -> Result<Box<str>, StanzaError> {
    match element.attribute("node").filter(|it| !it.is_empty()) {
        Some(node) => name(node),
        None => Err(specific(Condition::BadRequest, "nodeid-required")),
    }
}

/// Checks the length of a node name or item id.
fn name(name: &str) -> Result<Box<str>, StanzaError> {
    if name.len() > MAX_NAME_BYTES {
        return Err(StanzaError::new(Condition::NotAcceptable)
            .with_text("the node name or item id is too long"));
    }
    Ok(name.into())
}

/// Refuses `type='collection'`, with which older libraries ask for a collection node.
fn require_leaf(request: &Element) -> Result<(), StanzaError> {
    match request.attribute("type") {
        Some("collection") => Err(crate::error::unsupported("collections")),
        _ => Ok(()),
    }
}

/// The distinct ids of the items to retract. At least one is required (§7.2.3.4).
fn retracted(retract: &Element) -> Result<Vec<Box<str>>, StanzaError> {
    let ids = named(retract, "item").map(|item| item.attribute("id").unwrap_or_default());
    let ids: BTreeSet<_> = ids.collect();
    if ids.is_empty() || ids.contains("") {
        return Err(specific(Condition::BadRequest, "item-required"));
    }
    ids.into_iter().map(name).collect()
}

/// The subscriber's JID, which must be present and valid (§6.1.3.1).
fn subscriber(element: &Element) -> Result<Jid, StanzaError> {
    let jid = element.attribute("jid").map(Jid::parse);
    match jid {
        Some(Ok(jid)) => Ok(jid),
        Some(Err(_)) => Err(specific(Condition::BadRequest, "invalid-jid")),
        None => Err(specific(Condition::BadRequest, "jid-required")),
    }
}
