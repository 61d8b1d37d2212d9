//! XEP-0016: Privacy Lists.
//!
//! The account's home keeps the lists in memory, and `filter.rs` checks every stanza against them. `rules.rs`
//! combines them with the block list (XEP-0191). The handler here updates the store first, then the rules in
//! memory, and then sends notifications.

mod filter;
mod list;
mod request;
mod rules;
#[cfg(test)]
mod tests;

use futures_util::FutureExt;
use rookery_extension::{
    AccountView, Answer, Feature, IqContext, IqHandler, Order, Outcome, Registry, Relation, Scope,
    SessionView, Spec, Standard, StateUpdate, Status,
};
use rookery_lifecycle::Settings;
use rookery_stanza::{Condition, Jid, PresenceType, Stanza, StanzaError};
use rookery_storage::record::Record;
use rookery_xml::Element;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) use self::filter::{is_any_active, is_judged_later};
use self::list::{List, Traffic};
use self::request::PrivacyRequest;
use self::rules::{ActiveList, Lists, Rules};
pub(crate) use self::rules::{active, replaces_block_list};
use crate::ConfigError;
use crate::blocking::{self, BlockList};
use rookery_storage::records::AccountRecords;

/// The XEP-0016 namespace, which is also the disco feature.
const NAMESPACE: &str = "jabber:iq:privacy";

/// `[features.privacy_lists]`: per-account rules for the stanzas that it sends and receives (XEP-0016). Enabled per
/// host, by `privacy_lists` in `[[host]]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct Config {
    /// Maximum number of lists per account. A request for more gets `resource-constraint`.
    pub max_lists: usize,
    /// Maximum number of items per list. A larger list gets `resource-constraint`.
    pub max_items: usize,
}

/// Stores and enforces privacy lists.
#[derive(Debug)]
pub struct PrivacyLists {
    handler: Handler,
}

/// Answers requests to read or change privacy lists.
#[derive(Debug)]
struct Handler {
    settings: Settings<crate::Config>,
    records: AccountRecords,
}

// === impl Config ===

impl Default for Config {
    fn default() -> Self {
        Self {
            max_lists: 20,
            max_items: 200,
        }
    }
}

impl Config {
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        ConfigError::at_least_one("privacy_lists.max_lists", self.max_lists)?;
        ConfigError::at_least_one("privacy_lists.max_items", self.max_items)
    }
}

// === impl PrivacyLists ===

impl PrivacyLists {
    pub(crate) fn new(settings: &Settings<crate::Config>, records: &AccountRecords) -> Self {
        Self {
            handler: Handler {
                settings: settings.clone(),
                records: records.clone(),
            },
        }
    }
}

// === impl Handler ===

impl Handler {
    /// Validates a change, and returns the new rules and the requesting session's active list.
    fn changed(
        &self,
        request: PrivacyRequest,
        context: &IqContext<'_>,
    ) -> Result<(Rules, Option<String>), Condition> {
        let mut rules = Rules::of(context.account.kept);
        let mut active = active_of(context).map(str::to_owned);
        let exists = |rules: &Rules, name: &str| match rules.list(name) {
            Some(_) => Ok(()),
            None => Err(Condition::ItemNotFound),
        };
        match request {
            PrivacyRequest::Names | PrivacyRequest::Get(_) => {}
            PrivacyRequest::Activate(name) => {
                name.iter().try_for_each(|name| exists(&rules, name))?;
                active = name;
            }
            PrivacyRequest::SetDefault(name) => {
                name.iter().try_for_each(|name| exists(&rules, name))?;
                if let Some(default) = rules.default_name()
                    && name.as_ref() != Some(&default)
                    && applies_to_others(&default, &rules, context)
                {
                    return Err(Condition::Conflict); // §2.5
                }
                rules.set_default(name.as_deref());
            }
            PrivacyRequest::Put(name, list) => {
                self.check(&name, &list, &rules, context)?;
                rules.put(&name, list);
            }
            PrivacyRequest::Remove(name) => {
                exists(&rules, &name)?;
                if applies_to_others(&name, &rules, context) {
                    return Err(Condition::Conflict); // §2.8
                }
                rules.remove(&name);
                active = active.filter(|active| *active != name);
            }
        }
        Ok((rules, active))
    }

    /// Checks that a list refers only to existing groups (§2.1) and is within the limits.
    fn check(
        &self,
        name: &str,
        list: &List,
        rules: &Rules,
        context: &IqContext<'_>,
    ) -> Result<(), Condition> {
        let roster = context.account.roster;
        if !list.groups().all(|group| roster.is_in_group(None, group)) {
            return Err(Condition::ItemNotFound);
        }
        let is_new = rules.list(name).is_none();
        let settings = self.settings.get();
        let config = &settings.privacy_lists;
        let too_many = is_new && rules.names().len() >= config.max_lists;
        if too_many || list.len() > config.max_items {
            return Err(Condition::ResourceConstraint);
        }
        Ok(())
    }

    /// Applies a change, and pushes the name of the list if its definition changed.
    fn change(&self, request: PrivacyRequest, context: &IqContext<'_>) -> Answer {
        let pushed = match &request {
            PrivacyRequest::Put(name, _) | PrivacyRequest::Remove(name) => Some(name.clone()),
            _ => None,
        };
        let (rules, active) = match self.changed(request, context) {
            Ok(changed) => changed,
            Err(condition) => return Answer::Now(Err(condition.into())),
        };
        let before = Rules::of(context.account.kept);
        let writes = rules.writes(&before);
        let (blocked, unblocked) = rules.blocked_since(&before);
        let shown = presence_changes(&before, &rules, active.as_deref(), context);
        let (records, account) = (self.records.clone(), context.account.jid.clone());
        let fence = context.account.fence;
        let change = async move {
            if !writes.is_empty() {
                records.write(account, fence, writes).await?;
            }
            let (lists, block_list) = rules.into_kept();
            let mut orders = vec![
                Order::Keep(StateUpdate::new::<Lists>(lists)),
                Order::Keep(StateUpdate::new::<BlockList>(block_list)),
                Order::KeepForSession(StateUpdate::about_sessions(active.map(ActiveList))),
            ];
            orders.extend(shown);
            let mut then: Vec<Order> = pushed.map(changed_push).into_iter().collect();
            then.extend(blocking::changed_pushes(&blocked, &unblocked));
            Ok(Outcome {
                answer: Ok(None),
                before: orders,
                after: then,
            })
        };
        let failed = |error: StanzaError| Outcome::from(Err(error));
        Answer::Ordered(change.map(move |done| done.unwrap_or_else(failed)).boxed())
    }
}

/// The active list of the requesting session.
fn active_of<'a>(context: &IqContext<'a>) -> Option<&'a str> {
    let session = context.account.session(context.from)?;
    active(&session)
}

/// Whether a list applies to a session other than the requester, as its active list or as the default (§2.2, rule
/// 11).
fn applies_to_others(name: &str, rules: &Rules, context: &IqContext<'_>) -> bool {
    let is_default = rules.default_name().as_deref() == Some(name);
    let mut applies = false;
    context.account.sessions.each(&mut |session| {
        let applying = active(&session).map_or(is_default, |active| active == name);
        applies |= applying && session.jid != context.from;
    });
    applies
}

/// Builds the presence updates that a change of the rules causes.
///
/// Subscribers who can no longer see a session get unavailable presence (§2.11), and those who can see it now get its
/// presence. A session gets unavailable presence from newly hidden contacts (§2.10), and probes those that are
/// visible again. `active_after` is the requester's active list after the change.
fn presence_changes(
    before: &Rules,
    after: &Rules,
    active_after: Option<&str>,
    context: &IqContext<'_>,
) -> Vec<Order> {
    let account: AccountView<'_> = context.account;
    let (subscribers, subscriptions) =
        (account.roster.subscribers(), account.roster.subscriptions());
    let gone = || Stanza::presence(PresenceType::Unavailable);
    let mut orders = Vec::new();
    account.sessions.each(&mut |session: SessionView<'_>| {
        let Some(presence) = session.presence else {
            return;
        };
        let was_active = active(&session);
        let is_active = if session.jid == context.from {
            active_after
        } else {
            was_active
        };
        let change = |traffic, contact: &Jid| {
            let passed = before.passes(traffic, was_active, contact, account);
            (passed, after.passes(traffic, is_active, contact, account))
        };
        for to in &subscribers {
            let stanza = match change(Traffic::PresenceOut, to) {
                (true, false) => gone(),
                (false, true) => presence.clone(),
                _ => continue,
            };
            let stanza = stanza.with_from(session.jid.clone()).with_to(to.clone());
            orders.push(Order::Send(stanza));
        }
        for from in &subscriptions {
            let (was_shown, is_shown) = change(Traffic::PresenceIn, from);
            if was_shown != is_shown {
                orders.push(contact_changed(session.jid, from, is_shown));
            }
        }
    });
    orders
}

/// Sends a session unavailable presence from a newly hidden contact (§2.10), or probes a contact that is visible
/// again.
pub(crate) fn contact_changed(own: &Jid, contact: &Jid, is_shown: bool) -> Order {
    let (own, contact) = (own.clone(), contact.clone());
    if is_shown {
        let probe = Stanza::presence(PresenceType::Probe);
        return Order::Send(probe.with_from(own).with_to(contact));
    }
    let gone = Stanza::presence(PresenceType::Unavailable);
    Order::Tell(own.clone(), gone.with_from(contact).with_to(own))
}

/// Builds the push that announces a changed list (§2.2, rule 10).
pub(crate) fn changed_push(name: String) -> Order {
    let list = Element::new("list", NAMESPACE).with_attribute("name", name);
    Order::PushToAll(Element::new("query", NAMESPACE).with_child(list))
}

/// Returns the name of the default privacy list, which a change of the block list to `blocked` also changes.
pub(crate) fn default_list(context: &IqContext<'_>, blocked: &BlockList) -> Option<String> {
    if !context.host.privacy_lists {
        return None;
    }
    let before = Rules::of(context.account.kept);
    let name = before.default_name();
    name.or_else(|| before.with_blocked(blocked.clone()).default_name())
}

// === impl PrivacyLists ===

impl Feature for PrivacyLists {
    fn spec(&self) -> Spec {
        Spec {
            name: "privacy_lists",
            source: "crates/features/src/privacy_lists",
            standards: &[Standard {
                document: "XEP-0016",
                title: "Privacy Lists",
                version: "1.7",
                status: Status::Complete,
                note: "Off by default; enabled per host. The default list applies to subscriptions and to requests to the bare JID. Offline messages are delivered regardless of the list that is active at delivery.",
            }],
            switched_host_features: |host| {
                if host.privacy_lists {
                    &[NAMESPACE]
                } else {
                    &[]
                }
            },
            ..Spec::EMPTY
        }
    }

    fn install(self: Box<Self>, registry: &mut Registry) {
        registry.account_data::<Lists>();
        registry.session_data(ActiveList::from_record);
        registry.filter(filter::Filter);
        registry.iq(self.handler);
    }
}

// === impl Handler ===

impl IqHandler for Handler {
    type Request = PrivacyRequest;
    /// Only the account itself manages its lists.
    const SCOPE: Scope = Scope {
        host: false,
        account: Some(Relation::Own),
    };

    fn handle(&self, request: PrivacyRequest, context: IqContext<'_>) -> Answer {
        if !context.host.privacy_lists {
            return Answer::Now(Err(Condition::ServiceUnavailable.into()));
        }
        let rules = Rules::of(context.account.kept);
        let answer = match request {
            PrivacyRequest::Names => Ok(names(&rules, active_of(&context))),
            PrivacyRequest::Get(name) => match rules.list(&name) {
                Some(list) => Ok(query([list.to_element(&name)])),
                None => Err(Condition::ItemNotFound.into()),
            },
            change => return self.change(change, &context),
        };
        Answer::Now(answer.map(Some))
    }
}

/// Lists the active list, the default list and then the names of all lists (§2.3).
fn names(rules: &Rules, active: Option<&str>) -> Element {
    let named = |element: &'static str, name: &str| {
        Element::new(element, NAMESPACE).with_attribute("name", name.to_owned())
    };
    let active = active.map(|name| named("active", name));
    let default = rules.default_name().map(|name| named("default", &name));
    let lists = rules.names();
    let lists = lists.iter().map(|name| named("list", name));
    query(active.into_iter().chain(default).chain(lists))
}

fn query(children: impl IntoIterator<Item = Element>) -> Element {
    let children = children.into_iter();
    children.fold(Element::new("query", NAMESPACE), Element::with_child)
}
