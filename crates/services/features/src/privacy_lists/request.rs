//! Parses privacy list requests (XEP-0016 §2.3 to §2.8).

use rookery_extension::{IqMethod, IqRequest};
use rookery_stanza::{Condition, StanzaError};
use rookery_xml::Element;

use super::NAMESPACE;
use super::list::PrivacyList;

/// A privacy list request. Lists are identified by name.
pub(super) enum PrivacyListRequest {
    /// Gets the names of all lists (§2.3).
    Names,
    /// Gets one list (§2.3).
    Get(String),
    /// Sets or clears the requesting session's active list (§2.4).
    Activate(Option<String>),
    /// Sets or clears the default list (§2.5).
    SetDefault(Option<String>),
    /// Creates or replaces a list (§2.6, §2.7).
    Put(String, PrivacyList),
    /// Removes a list (§2.8).
    Remove(String),
}

// === impl PrivacyListRequest ===

impl IqRequest for PrivacyListRequest {
    const NAME: &'static str = "query";
    const NAMESPACE: &'static str = NAMESPACE;

    /// A request has at most one child element (§2.1, §2.3).
    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        let mut children = payload.children();
        let (child, more) = (children.next(), children.next());
        let named = |element: &Element| element.attribute("name").map(str::to_owned);
        match (method, child, more) {
            (IqMethod::Get, None, _) => Ok(Self::Names),
            (IqMethod::Get, Some(list), None) if list.is("list", NAMESPACE) => {
                Ok(Self::Get(named(list).ok_or(Condition::BadRequest)?))
            }
            (IqMethod::Set, Some(element), None) if element.is("active", NAMESPACE) => {
                Ok(Self::Activate(named(element)))
            }
            (IqMethod::Set, Some(element), None) if element.is("default", NAMESPACE) => {
                Ok(Self::SetDefault(named(element)))
            }
            (IqMethod::Set, Some(element), None) if element.is("list", NAMESPACE) => {
                let name = named(element).ok_or(Condition::BadRequest)?;
                let list = PrivacyList::parse(element)?;
                Ok(if list.is_empty() {
                    Self::Remove(name)
                } else {
                    Self::Put(name, list)
                })
            }
            _ => Err(Condition::BadRequest.into()),
        }
    }
}
